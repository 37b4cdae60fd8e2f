package repair

import (
	"slices"
	"sort"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Set is a set of byte ranges. Apart from Append, its methods never modify the receiver, so a Set can be shared.
//
// Invariant: the extents are ascending, and neither empty nor adjacent.
type Set []record.Extent

// With returns the union of s and the extents.
func (s Set) With(list ...record.Extent) Set {
	all := slices.Concat(s, list)
	sort.Slice(all, func(i, j int) bool { return all[i].Lo < all[j].Lo })
	var out Set
	for _, x := range all {
		out.Append(x)
	}
	return out
}

// Append adds an extent that begins at or after the last one. It is for building a Set, and modifies it.
func (s *Set) Append(x record.Extent) {
	switch last := len(*s) - 1; {
	case x.Lo >= x.Hi:
	case last >= 0 && x.Lo <= (*s)[last].Hi:
		(*s)[last].Hi = max((*s)[last].Hi, x.Hi)
	default:
		*s = append(*s, x)
	}
}

// Without returns the bytes of s that are in none of the extents.
func (s Set) Without(list ...record.Extent) Set {
	var out Set
	gone := Set(nil).With(list...)
	for _, x := range s {
		for _, g := range gone.Within(x) {
			out.Append(record.Extent{Lo: x.Lo, Hi: g.Lo})
			x.Lo = g.Hi
		}
		out.Append(x)
	}
	return out
}

// Within returns the bytes of s that are in x.
func (s Set) Within(x record.Extent) (out Set) {
	for i := sort.Search(len(s), func(i int) bool { return s[i].Hi > x.Lo }); i < len(s) && s[i].Lo < x.Hi; i++ {
		out.Append(record.Extent{Lo: max(s[i].Lo, x.Lo), Hi: min(s[i].Hi, x.Hi)})
	}
	return out
}

// Overlaps reports whether s has a byte of x.
func (s Set) Overlaps(x record.Extent) bool { return len(s.Within(x)) > 0 }

// Covers reports whether all of x is in the set.
func (s Set) Covers(x record.Extent) bool { return s.Within(x).Bytes() == x.Len() }

// Bytes returns the size of the set.
func (s Set) Bytes() (n int64) {
	for _, x := range s {
		n += x.Len()
	}
	return n
}

// Blocks returns the number of blocks in a set of whole blocks.
func (s Set) Blocks() int64 { return (s.Bytes() + Block - 1) / Block }

// Span returns the least extent that covers s, which must not be empty.
func (s Set) Span() record.Extent { return record.Extent{Lo: s[0].Lo, Hi: s[len(s)-1].Hi} }

// Coarse returns a superset of s with at most n extents. It merges the extents that have the smallest gaps between
// them, so no byte of s is dropped.
func (s Set) Coarse(n int) Set {
	if len(s) <= n {
		return s
	}
	gaps := Set{s.Span()}.Without(s...)
	sort.SliceStable(gaps, func(i, j int) bool { return gaps[i].Len() < gaps[j].Len() })
	return s.With(gaps[:len(s)-n]...)
}

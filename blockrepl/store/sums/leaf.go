package sums

import (
	"slices"
	"sort"
)

// leaf holds the sums of leafBlocks adjacent blocks, in memory that is proportional to the blocks in use.
type leaf struct {
	few  []entry          // the blocks whose sum differs from the field rest, ascending
	all  *[leafBlocks]Sum // replaces few and rest once few would exceed fewMax entries
	rest Sum
	// folded is set while a fold writes the leaf, and cleared by the next change.
	folded bool
}

type entry struct {
	at  uint16
	sum Sum
}

// zeroLeaf and noneLeaf stand for the ranges that are all Zero or all None, and so have no page. They must not be
// modified.
var zeroLeaf, noneLeaf = &leaf{rest: Zero}, &leaf{rest: None}

// leafOf returns the leaf that holds the sums in page with the least memory.
func leafOf(page *[leafBlocks]Sum) *leaf {
	for _, rest := range []Sum{Zero, None} {
		var few [fewMax]entry
		n := 0
		for at := 0; at < leafBlocks && n <= fewMax; at++ {
			if page[at] != rest {
				if n < fewMax {
					few[n] = entry{uint16(at), page[at]}
				}
				n++
			}
		}
		if n <= fewMax {
			return &leaf{rest: rest, few: append([]entry(nil), few[:n]...)}
		}
	}
	all := *page
	return &leaf{all: &all}
}

// uniform reports whether all blocks of the leaf have the same sum, l.rest.
func (l *leaf) uniform() bool { return l.all == nil && len(l.few) == 0 }

// bytes returns the leaf's memory. A nil leaf has none.
func (l *leaf) bytes() int64 {
	switch {
	case l == nil:
		return 0
	case l.all != nil:
		return 48 + pageBytes
	}
	return 48 + 8*int64(cap(l.few))
}

// find returns the index in l.few of the first entry whose block is at or after at.
func (l *leaf) find(at int) int {
	return sort.Search(len(l.few), func(i int) bool { return int(l.few[i].at) >= at })
}

func (l *leaf) get(at int) Sum {
	if l.all != nil {
		return l.all[at]
	}
	if i := l.find(at); i < len(l.few) && int(l.few[i].at) == at {
		return l.few[i].sum
	}
	return l.rest
}

func (l *leaf) set(at int, s Sum) {
	l.folded = false
	if l.all != nil {
		l.all[at] = s
		return
	}
	switch i := l.find(at); {
	case i < len(l.few) && int(l.few[i].at) == at:
		l.few[i].sum = s
	case s == l.rest:
	case len(l.few) < fewMax:
		l.few = slices.Insert(l.few, i, entry{uint16(at), s})
	default:
		all := new([leafBlocks]Sum)
		fill(all[:], unchanged)
		l.complete(all[:], 0)
		all[at] = s
		l.few = nil
		l.all = all
	}
}

// complete replaces each placeholder unchanged in dst by the leaf's sum for that block. dst begins at block at of the
// leaf. complete reports whether no placeholder is left.
func (l *leaf) complete(dst []Sum, at int) (done bool) {
	done = true
	if l.all != nil {
		for i, s := range l.all[at : at+len(dst)] {
			if dst[i] == unchanged {
				dst[i] = s
				done = done && s != unchanged
			}
		}
		return done
	}
	for _, e := range l.few[l.find(at):] {
		i := int(e.at) - at
		if i >= len(dst) {
			break
		}
		if dst[i] == unchanged {
			dst[i] = e.sum
		}
	}
	for i := range dst {
		if dst[i] == unchanged {
			dst[i] = l.rest
			done = l.rest != unchanged
		}
	}
	return done
}

func fill(dst []Sum, s Sum) {
	for i := range dst {
		dst[i] = s
	}
}

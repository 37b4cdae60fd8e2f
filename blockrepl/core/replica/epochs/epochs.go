// Package epochs finds where two journals diverge. Within an epoch a number never names two records, so it is
// enough to compare where each epoch began: the epoch list.
//
// The list gains an entry with every mastership, including every restart of a master. An entry must stay
// as long as a member could return with a journal that diverged there. Once all members are in sync in one
// epoch, they agree on everything before it, and older entries can be pruned.
//
// A server that later appears with an epoch older than all entries runs on an old copy of a disk. None of its
// records is known to be common, so it is distrusted or resynced.
package epochs

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Journal describes a journal by its epochs, ascending, and its last number.
type Journal struct {
	Epochs []wire.EpochStart
	Last   record.Seq
}

// Common returns the last number at which two journals and their images are known to agree.
func Common(a, b Journal) record.Seq {
	x, y := aligned(a.Epochs, b.Epochs)
	n := parting(x, y)
	if n == 0 {
		return 0
	}
	return min(end(x, n-1, a.Last), end(y, n-1, b.Last))
}

// Records returns the last number at which two journals agree, regardless of their images.
func Records(a, b Journal) record.Seq {
	x, y := aligned(a.Epochs, b.Epochs)
	if len(x) > 0 && len(y) > 0 && x[0].Epoch == y[0].Epoch {
		y = slices.Clone(y)
		y[0].First = x[0].First
	}
	return Common(Journal{x, a.Last}, Journal{y, b.Last})
}

// Lacked returns the entries of theirs from the point where it diverges from ours.
func Lacked(ours, theirs []wire.EpochStart) []wire.EpochStart {
	ours, theirs = aligned(ours, theirs)
	return theirs[parting(ours, theirs):]
}

// Knows reports whether e is in the epoch list h or predates it.
func Knows(h []wire.EpochStart, e record.Epoch) bool {
	return e.IsZero() || BeforeAll(h, e) || slices.ContainsFunc(h, func(l wire.EpochStart) bool { return l.Epoch == e })
}

// Point names one record, on any side of a split brain.
type Point struct {
	Epoch record.Epoch `json:",omitzero"` // zero if unknown
	Seq   record.Seq
}

// At returns the point of record seq in the epoch list h.
func At(h []wire.EpochStart, seq record.Seq) Point {
	for i := len(h) - 1; i >= 0; i-- {
		if h[i].First.Seq <= seq {
			return Point{h[i].Epoch, seq}
		}
	}
	return Point{Seq: seq}
}

// Includes reports whether the journal continues from p. A point in a pruned epoch is judged by its number.
func (j Journal) Includes(p Point) bool {
	own := At(j.Epochs, p.Seq)
	return p.Seq <= j.Last && (own == p || own.Epoch.IsZero() || p.Epoch.IsZero())
}

// BeforeAll reports whether h has been pruned and e is older than all remaining entries.
func BeforeAll(h []wire.EpochStart, e record.Epoch) bool { return shortened(h) && e.Less(h[0].Epoch) }

// Reached returns h without the epochs that begin after last: they were joined, but their records never
// arrived.
func Reached(h []wire.EpochStart, last record.Seq) []wire.EpochStart {
	return slices.DeleteFunc(slices.Clone(h), func(l wire.EpochStart) bool { return l.First.Seq > last })
}

// Unlike returns h altered for an image that matches none of its numbers. Common then finds nothing in common
// with the original list, while Records is unaffected.
func Unlike(h []wire.EpochStart) []wire.EpochStart {
	h = slices.Clone(h)
	if len(h) > 0 {
		h[0].First = record.Pos{Seq: 1}
	}
	return h
}

// shortened reports whether h has been pruned. A volume's first epoch begins with record 1.
func shortened(h []wire.EpochStart) bool { return len(h) > 0 && h[0].First.Seq > 1 }

// aligned drops the leading entries of one list that the other has pruned. Both agree on those.
func aligned(a, b []wire.EpochStart) (_, _ []wire.EpochStart) {
	from := func(long, short []wire.EpochStart) []wire.EpochStart {
		if !shortened(short) {
			return long
		}
		i := slices.IndexFunc(long, func(h wire.EpochStart) bool { return h.Epoch == short[0].Epoch })
		return long[max(i, 0):]
	}
	return from(a, b), from(b, a)
}

// parting returns the length of the common prefix of two epoch lists.
func parting(a, b []wire.EpochStart) int {
	n := 0
	for n < len(a) && n < len(b) && a[n].Epoch == b[n].Epoch && a[n].First == b[n].First {
		n++
	}
	return n
}

// end returns the last number of the i-th epoch of h.
func end(h []wire.EpochStart, i int, last record.Seq) record.Seq {
	if i+1 < len(h) {
		return min(h[i+1].First.Seq-1, last) // an epoch may be known before its record came
	}
	return last
}

// Continues reports whether the image that the epoch list h describes has come from the state at p by records alone.
// Unlike Includes it is false if that is not certain: for a point in a pruned epoch, and for one before an accepted
// loss, since the operator may then have accepted an image with any content.
func Continues(h []wire.EpochStart, p Point) bool {
	return !p.Epoch.IsZero() && At(h, p.Seq) == p && !slices.ContainsFunc(h, func(s wire.EpochStart) bool { return s.Loss && s.First.Seq > p.Seq })
}

// Extends reports whether the epoch list theirs continues ours without giving up a committed record. An elected master
// has all of them. So has one that was forced to lead alone after its own epoch, unless the operator accepted a loss.
func Extends(ours, theirs []wire.EpochStart) bool {
	ours, theirs = aligned(ours, theirs)
	if len(ours) == 0 || parting(ours, theirs) < len(ours) {
		return false
	}
	for i := len(ours); i < len(theirs); i++ {
		if s := theirs[i]; s.Loss || s.Forced && s.Epoch.Server != theirs[i-1].Epoch.Server {
			return false
		}
	}
	return true
}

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

// Journal describes a journal by its epoch list, in ascending order, and the number of its last record.
type Journal struct {
	Epochs []wire.EpochStart
	Last   record.Seq
}

// Common returns the last record number up to which two journals and their images are known to agree, or 0.
func Common(a, b Journal) record.Seq {
	x, y := aligned(a.Epochs, b.Epochs)
	n := commonPrefixLen(x, y)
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

// Lacked returns the entries of the epoch list theirs that follow its common prefix with the epoch list ours.
func Lacked(ours, theirs []wire.EpochStart) []wire.EpochStart {
	ours, theirs = aligned(ours, theirs)
	return theirs[commonPrefixLen(ours, theirs):]
}

// Knows reports whether e is in the epoch list h or predates it.
func Knows(h []wire.EpochStart, e record.Epoch) bool {
	return e.IsZero() || BeforeAll(h, e) || slices.ContainsFunc(h, func(l wire.EpochStart) bool { return l.Epoch == e })
}

// Point identifies one record by its epoch and number. The number alone is ambiguous, because both sides of a split
// brain use it.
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

// Includes reports whether record p is part of the journal's history. If the epoch of p is unknown or has been pruned,
// Includes compares only the record number.
func (j Journal) Includes(p Point) bool {
	own := At(j.Epochs, p.Seq)
	return p.Seq <= j.Last && (own == p || own.Epoch.IsZero() || p.Epoch.IsZero())
}

// BeforeAll reports whether the epoch list h has been pruned and epoch e is older than all its remaining entries.
func BeforeAll(h []wire.EpochStart, e record.Epoch) bool { return isPruned(h) && e.Less(h[0].Epoch) }

// Reached returns the epoch list h without the epochs that begin after record last. The server joined those epochs, but
// their records never arrived.
func Reached(h []wire.EpochStart, last record.Seq) []wire.EpochStart {
	return slices.DeleteFunc(slices.Clone(h), func(l wire.EpochStart) bool { return l.First.Seq > last })
}

// Unlike returns an altered copy of the epoch list h, for a server whose image does not match its journal at any
// record. Common then finds nothing in common with the original list, while Records is unaffected. salt must be
// new, because the peers may have a list that Unlike has altered before.
func Unlike(h []wire.EpochStart, salt uint64) []wire.EpochStart {
	h = slices.Clone(h)
	if len(h) > 0 {
		h[0].First = record.Pos{Seq: 1, Sum: salt}
	}
	return h
}

// isPruned reports whether old entries have been pruned from the epoch list h. An unpruned list begins with record 1.
func isPruned(h []wire.EpochStart) bool { return len(h) > 0 && h[0].First.Seq > 1 }

// aligned makes two epoch lists start at the same epoch, by dropping from each the leading entries that the other has
// pruned. Entries are pruned only when all members agree on them.
func aligned(a, b []wire.EpochStart) (_, _ []wire.EpochStart) {
	from := func(long, short []wire.EpochStart) []wire.EpochStart {
		if !isPruned(short) {
			return long
		}
		i := slices.IndexFunc(long, func(h wire.EpochStart) bool { return h.Epoch == short[0].Epoch })
		return long[max(i, 0):]
	}
	return from(a, b), from(b, a)
}

// commonPrefixLen returns the length of the common prefix of two epoch lists.
func commonPrefixLen(a, b []wire.EpochStart) int {
	n := 0
	for n < len(a) && n < len(b) && a[n].Epoch == b[n].Epoch && a[n].First == b[n].First {
		n++
	}
	return n
}

// end returns the number of the last record in the i-th epoch of h, for a journal that ends at record last.
func end(h []wire.EpochStart, i int, last record.Seq) record.Seq {
	if i+1 < len(h) {
		return min(h[i+1].First.Seq-1, last) // the list may name an epoch whose first record has not arrived yet
	}
	return last
}

// Continues reports whether the image that the epoch list h describes was derived from the state at p only by applying
// records. In contrast to Includes, it returns false if that is uncertain: if p lies in a pruned epoch, or if the
// operator has accepted a loss after p, and may thereby have accepted an image with any content.
func Continues(h []wire.EpochStart, p Point) bool {
	return !p.Epoch.IsZero() && At(h, p.Seq) == p && !slices.ContainsFunc(h, func(s wire.EpochStart) bool { return s.Loss && s.First.Seq > p.Seq })
}

// Extends reports whether the epoch list theirs continues ours without giving up a committed record. An elected master
// has all committed records. So has a master that was forced to lead alone right after its own epoch, unless the
// operator accepted a loss.
func Extends(ours, theirs []wire.EpochStart) bool {
	ours, theirs = aligned(ours, theirs)
	if len(ours) == 0 || commonPrefixLen(ours, theirs) < len(ours) {
		return false
	}
	for i := len(ours); i < len(theirs); i++ {
		if s := theirs[i]; s.Loss || s.Forced && s.Epoch.Server != theirs[i-1].Epoch.Server {
			return false
		}
	}
	return true
}

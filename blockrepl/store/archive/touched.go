package archive

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the records being sent. Does: keeps a bitmap of the chunks that they change. Goes to: the next
// base, which skips the other chunks.

// touched is the set of chunks changed by the records (since, upto]. The zero value means unknown.
type touched struct {
	since, upto record.Pos
	known       bool
	bits        []uint64
}

// from resets t to the empty set at a position.
func (t *touched) from(at record.Pos) { *t = touched{since: at, upto: at, known: true} }

func (t *touched) clone() touched {
	c := *t
	c.bits = slices.Clone(t.bits)
	return c
}

// add marks a part's changes. A part that does not follow upto makes the set unknown.
func (t *touched) add(p Part, recs []*record.Record) {
	if !t.known || p.From != t.upto {
		*t = touched{}
		return
	}
	t.upto = p.To
	for _, r := range recs {
		if r.Kind.ChangesImage() && r.Length > 0 {
			t.mark(r.Offset/ChunkBytes, (r.Offset+r.Length-1)/ChunkBytes)
		}
	}
}

func (t *touched) mark(lo, hi int64) {
	if n := int(hi/64) + 1 - len(t.bits); n > 0 {
		t.bits = append(t.bits, make([]uint64, n)...)
	}
	for ; lo <= hi; lo++ {
		t.bits[lo/64] |= 1 << (lo % 64)
	}
}

func (t *touched) has(index int64) bool {
	return index/64 < int64(len(t.bits)) && t.bits[index/64]&(1<<(index%64)) != 0
}

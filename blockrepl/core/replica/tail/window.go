package tail

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// recordsMax bounds the out-of-order records that a Window holds. Further records are dropped, and the slave
	// requests them again.
	recordsMax = 4096
	// bytesMax bounds the total size of the records that a Window holds. Further records are dropped too.
	bytesMax = 64 << 20
)

// Window buffers early records until the gap before them is filled. Records beyond its bounds are dropped and
// requested again.
//
// Invariant: ascending by number, no duplicates.
type Window struct {
	early []*record.Record
	bytes int
}

// Empty reports whether the window holds no record.
func (w *Window) Empty() bool { return len(w.early) == 0 }

// Clear drops all records.
func (w *Window) Clear() {
	w.early = nil
	w.bytes = 0
}

// Keep stores a record that has arrived before its predecessors. If the window is then too large, Keep drops the
// records with the highest numbers.
func (w *Window) Keep(rec *record.Record) {
	i, found := slices.BinarySearchFunc(w.early, rec.Seq, func(a *record.Record, s record.Seq) int { return cmp.Compare(a.Seq, s) })
	if found {
		return
	}
	w.early = slices.Insert(w.early, i, rec)
	w.bytes += len(rec.Raw)
	for len(w.early) > 1 && (len(w.early) > recordsMax || w.bytes > bytesMax) {
		last := w.early[len(w.early)-1]
		w.early = w.early[:len(w.early)-1]
		w.bytes -= len(last.Raw)
	}
}

// First returns the lowest number held.
func (w *Window) First() (record.Seq, bool) {
	if len(w.early) == 0 {
		return 0, false
	}
	return w.early[0].Seq, true
}

// Take removes and returns record next, or nil, and drops all records below it.
func (w *Window) Take(next record.Seq) *record.Record {
	for len(w.early) > 0 && w.early[0].Seq <= next {
		rec := w.early[0]
		w.early = w.early[1:]
		w.bytes -= len(rec.Raw)
		if rec.Seq == next {
			return rec
		}
	}
	return nil
}

// Len returns the number of records held.
func (w *Window) Len() int { return len(w.early) }

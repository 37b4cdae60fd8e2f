package changes

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"slices"
	"sort"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a resync, a base (full backup), or another reader. Does: lists the blocks that have changed since a
// record number, from the runs, the log and memory.

// ErrUnknown means that the changed blocks are not known. The caller must assume that any block has changed.
var ErrUnknown = errors.New("the record of changes cannot say which blocks have changed since that record number")

// View holds the blocks that had changed since a given record number when the view was opened. It may be read many
// times, also concurrently.
type View struct {
	record         *Record
	since, through record.Seq
	runs           []*openRun
	recent         []Entry // the entries from the log and from memory, ascending
}

// Origin returns the lowest record number that Since accepts. Earlier changes are unknown.
func (r *Record) Origin() record.Seq {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.origin
}

// Since returns a view of the blocks that the journal records after seq have changed. Every error is an ErrUnknown. The
// caller closes the view.
func (r *Record) Since(seq record.Seq) (*View, error) {
	w, err := r.open(seq)
	if err != nil {
		return nil, err
	}
	w.recent = sorted(newerThan(seq, w.recent))
	return w, nil
}

func (r *Record) open(seq record.Seq) (*View, error) {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	r.mu.Lock()
	has := r.span
	pending := slices.Clone(r.pending)
	r.mu.Unlock()
	if seq < has.origin || seq > has.through {
		return nil, fmt.Errorf("%w: it covers the record numbers from %d to %d, and not %d", ErrUnknown, has.origin, has.through, seq)
	}
	w := &View{record: r, since: seq, through: has.through}
	logged, err := r.loggedLocked()
	if err == nil {
		err = w.openLocked(r.runs)
	}
	if err != nil {
		return nil, r.unreadableLocked(err)
	}
	w.recent = append(logged, pending...)
	return w, nil
}

// openLocked opens the files of the runs that have entries newer than w.since. After an error, no file stays open.
func (w *View) openLocked(runs []run) error {
	r := w.record
	for _, x := range runs {
		if x.newest <= w.since {
			continue
		}
		file, err := r.store().files.Open(filepath.Join(r.dir(), x.name()))
		if err != nil {
			w.Close()
			return missingIsDamage(err)
		}
		w.runs = append(w.runs, &openRun{x, r.o.ID(), file})
	}
	return nil
}

// unreadableLocked wraps a read error in ErrUnknown. If a file is damaged, it also discards the stored changes, and
// tracking starts afresh.
func (r *Record) unreadableLocked(err error) error {
	if errors.Is(err, errDamaged) {
		r.discardFilesLocked(err)
	}
	return fmt.Errorf("%w: %w", ErrUnknown, err)
}

// Through returns the number of the last journal record whose changes are in the view.
func (w *View) Through() record.Seq { return w.through }

// Entries yields the entries that overlap [lo, hi), cut to the blocks of that range. They ascend and do not overlap.
// An error is an ErrUnknown, and ends the list.
func (w *View) Entries(lo, hi int64) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if lo >= hi {
			return
		}
		within := entryOf(record.Extent{Lo: lo, Hi: min(hi, record.MaxSize)}, 0).Extent
		var failed error
		next := streamOf(w.recent[sort.Search(len(w.recent), func(i int) bool { return w.recent[i].Hi > within.Lo }):])
		for _, x := range slices.Backward(w.runs) { // oldest and largest run last, so its entries pass the fewest merges
			next = overlay(x.stream(w.since, within, &failed), next)
		}
		for e, err := range entriesOf(joined(next), &failed) {
			if err != nil {
				yield(Entry{}, w.unreadable(err))
				return
			}
			e.Extent = record.Extent{Lo: max(e.Lo, within.Lo), Hi: min(e.Hi, within.Hi)}
			if e.Lo >= within.Hi || e.Len() > 0 && !yield(e, nil) {
				return
			}
		}
	}
}

func (w *View) unreadable(err error) error {
	w.record.filesMu.Lock()
	defer w.record.filesMu.Unlock()
	return w.record.unreadableLocked(err)
}

// Extents yields the changed bytes of [lo, hi), in ascending extents that do not touch each other. They are whole
// blocks, except at lo and hi. Trims and zeroes count as changes, so an extent may be a long hole. A volume that has
// shrunk has changed everywhere beyond that size. Growth is no change, since it adds zeroes.
// An error is an ErrUnknown, and ends the list.
func (w *View) Extents(lo, hi int64) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) {
		var x record.Extent
		for e, err := range w.Entries(lo, hi) {
			if err != nil {
				yield(record.Extent{}, err)
				return
			}
			if x.Len() > 0 && e.Lo > x.Hi && !yield(x, nil) {
				return
			}
			if x.Len() == 0 || e.Lo > x.Hi {
				x.Lo = max(e.Lo, lo)
			}
			x.Hi = min(e.Hi, hi)
		}
		if x.Len() > 0 {
			yield(x, nil)
		}
	}
}

// Bytes returns how many bytes of a volume of that size have changed.
func (w *View) Bytes(size int64) (n int64, err error) {
	for x, err := range w.Extents(0, size) {
		if err != nil {
			return 0, err
		}
		n += x.Len()
	}
	return n, nil
}

// Close releases the view's files.
func (w *View) Close() {
	for _, x := range w.runs {
		_ = x.file.Close() // the file was only read
	}
	w.runs = nil
}

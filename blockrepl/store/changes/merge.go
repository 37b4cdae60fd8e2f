package changes

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a background job. Does: merges neighbouring runs, beside notes, syncs and queries. Goes to: run.go.

// toMerge returns two adjacent runs that should be merged, or nil. A pair qualifies if it has at most smallPages pages,
// or at most twice as many pages as all newer runs together.
func toMerge(runs []run, smallPages int64) []run {
	newer := int64(0)
	for i := len(runs) - 2; i >= 0; i-- {
		if runs[i].pages+runs[i+1].pages <= max(smallPages, 2*newer) {
			return slices.Clone(runs[i : i+2])
		}
		newer += runs[i+1].pages
	}
	return nil
}

func (r *Record) toMergeLocked() []run { return toMerge(r.runs, 2*r.store().Limits.LogBytes/pageBytes) }

// Merge merges the record's runs (sorted files) in pairs, until no pair qualifies. Calls must not overlap. gate paces
// the writes, and may be nil.
func (r *Record) Merge(ctx context.Context, gate *pacer.Gate) error {
	for ctx.Err() == nil {
		pair, w, err := r.openPair()
		if pair == nil {
			return err
		}
		err = r.merge(ctx, gate, pair, w)
		w.Close()
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// openPair returns the next two runs to merge and a view of them, or nil.
func (r *Record) openPair() ([]run, *View, error) {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	pair := r.toMergeLocked()
	if pair == nil {
		return nil, nil, nil
	}
	w := &View{record: r}
	if err := w.openLocked(pair); err != nil {
		return nil, nil, r.unreadableLocked(err)
	}
	return pair, w, nil
}

func (r *Record) merge(ctx context.Context, gate *pacer.Gate, pair []run, w *View) error {
	bytes := (pair[0].pages + pair[1].pages) * pageBytes
	if err := r.store().checkFree(bytes + freeSpaceMargin(bytes)); err != nil {
		return fmt.Errorf("merge the record of changes in %s: %w", r.dir(), err)
	}
	return r.build(ctx, w.Entries(0, record.MaxSize), gate, func(merged []run) {
		// Replace the pair of runs by the merged run, unless the pair was discarded during the merge.
		if i := slices.Index(r.runs, pair[0]); i >= 0 && i+1 < len(r.runs) && r.runs[i+1] == pair[1] {
			r.runs = slices.Concat(r.runs[:i], merged, r.runs[i+2:])
		}
	})
}

// build writes entries to a new run file, without holding a lock. Then it locks r.filesMu and calls install with the new
// run, or with no run if there were no entries. Finally it stores the list of runs in the log.
func (r *Record) build(ctx context.Context, entries iter.Seq2[Entry, error], gate *pacer.Gate, install func([]run)) error {
	r.filesMu.Lock()
	x := r.nextRunLocked()
	r.building[x.name()] = true
	r.filesMu.Unlock()
	err := r.store().files.MkdirAll(r.dir())
	if err == nil {
		x, err = r.writeRun(ctx, x, entries, gate)
	}
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	if err == nil {
		install(slices.DeleteFunc([]run{x}, func(x run) bool { return x.pages == 0 }))
	}
	delete(r.building, x.name())
	if err != nil {
		return err
	}
	return r.syncLocked(true)
}

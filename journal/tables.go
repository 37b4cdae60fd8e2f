package journal

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the janitor's timer. Does: keeps the number of tables in proportion to the number of volumes. Goes to:
// pebble.
//
// Each flush adds a table for every volume that was written. If many volumes share the load, these tables are too small
// to be freed or left alone by their size: 200 volumes would have 3,200 for each GiB.

// table is a table with records of one log.
type table struct {
	span
	bytes  uint64
	merged bool // it is the result of a merge
}

// recordTables returns the tables of each log, sorted by their first keys.
func (j *Journal) recordTables() (map[record.VolumeID][]table, error) {
	levels, err := j.db.SSTables()
	if err != nil {
		return nil, err
	}
	all := map[record.VolumeID][]table{}
	for level, list := range levels {
		for i := range list {
			lo := list[i].Smallest.UserKey
			if len(lo) >= volumeKeyLen && lo[0] == keyRecord {
				v := record.VolumeID(lo[1:])
				all[v] = append(all[v], table{span{lo, endOf(list[i].Largest)}, list[i].Size, level > 0})
			}
		}
	}
	for _, list := range all {
		slices.SortFunc(list, func(a, b table) int { return bytes.Compare(a.lo, b.lo) })
	}
	return all, nil
}

// endOf returns the exclusive end of a table with that largest key.
func endOf(largest pebble.InternalKey) []byte {
	if largest.IsExclusiveSentinel() {
		return largest.UserKey
	}
	return append(slices.Clip(largest.UserKey), 0)
}

// neededTables returns the tables that lie in none of the deleted spans.
func neededTables(tables []table, deleted []span) []table {
	return slices.DeleteFunc(slices.Clone(tables), func(t table) bool {
		return slices.ContainsFunc(deleted, func(s span) bool { return bytes.Compare(s.lo, t.lo) <= 0 && bytes.Compare(t.hi, s.hi) <= 0 })
	})
}

// mergeable returns the spans of the runs of at least mergeLeast tables that are smaller than small and not yet merged.
func mergeable(tables []table, small uint64) (runs []span) {
	for len(tables) > 0 {
		n := slices.IndexFunc(tables, func(t table) bool { return t.merged || t.bytes >= small })
		if n < 0 {
			n = len(tables)
		}
		if n >= mergeLeast {
			runs = append(runs, span{tables[0].lo, tables[n-1].hi})
		}
		tables = tables[min(n+1, len(tables)):]
	}
	return runs
}

// thinTables frees the tables that hold only trimmed records if there are many, and merges small ones that stay.
func (w *janitor) thinTables(ctx context.Context, j *Journal) {
	began := time.Now()
	if began.Before(w.thinAfter) || j.Err() != nil || !j.space.canFree() || !w.tablesChanged.Swap(false) {
		return
	}
	defer func() { w.thinAfter = time.Now().Add(thinRest * time.Since(began)) }()
	all, err := j.recordTables()
	if err != nil {
		j.o.Logger.Warn("tables could not be listed; tried again later", "err", err)
		return
	}
	var littered []*Log
	var runs []span
	unneeded := 0
	for _, l := range j.openLogs() {
		tables := all[l.v]
		if len(tables) <= unneededPerLog {
			continue
		}
		if !l.write.TryLock() { // the writer may be waiting for disk space
			w.tablesChanged.Store(true)
			continue
		}
		needed := neededTables(tables, l.trimmedSpans())
		l.write.Unlock()
		if n := len(tables) - len(needed); n > unneededPerLog {
			littered = append(littered, l)
			unneeded += n
		}
		runs = append(runs, mergeable(needed, j.o.MemTableBytes/mergeLeast/2)...)
	}
	if unneeded >= unneededLeast {
		for _, l := range littered {
			w.add(l.takeTrimmed()...)
		}
		w.excise(ctx, j, false)
	}
	w.merge(ctx, j, runs)
}

// trimmedSpans returns the keys of the trimmed or deleted records that may still be in tables. The caller holds write.
func (l *Log) trimmedSpans() []span {
	l.garbage.mu.Lock()
	list := slices.Clone(l.garbage.list)
	l.garbage.mu.Unlock()
	if l.bad == nil {
		for _, s := range spans(l.v, l.state.ranges(l.deleted+1, l.state.begin.Seq)) {
			list = append(list, waste{span: s})
		}
	}
	return join(list)
}

// takeTrimmed deletes the log's trimmed records however few they are, and hands all its garbage to the caller.
func (l *Log) takeTrimmed() []span {
	if l.write.TryLock() {
		if l.bad == nil && !l.removed && l.deleted < l.state.begin.Seq {
			_ = l.deleteTrimmed() // an error fails the journal
		}
		l.write.Unlock()
	}
	l.garbage.mu.Lock()
	defer l.garbage.mu.Unlock()
	all := join(l.garbage.list)
	l.garbage.list = nil
	return all
}

// merge rewrites each run of tables as one table.
func (w *janitor) merge(ctx context.Context, j *Journal, runs []span) {
	for _, s := range runs {
		if ctx.Err() != nil || j.Err() != nil || j.space.short.Load() {
			return
		}
		if err := j.db.Compact(ctx, s.lo, s.hi, false); err != nil && ctx.Err() == nil {
			j.o.Logger.Warn("small tables could not be merged; tried again later", "err", err)
		}
		j.freePacks()
	}
}

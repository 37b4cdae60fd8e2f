package journal

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: flushes and trims. Does: keeps the number of pebble's tables in proportion to the number of volumes. Goes
// to: pebble.
//
// Each flush adds a table for every volume that was written. If many volumes share the load, these tables stay below
// the size at which the janitor frees garbage, and they are too many to leave alone: 200 volumes would have 3,200 for
// each GiB.

// table is a pebble table (an SST file) that holds records of one log.
type table struct {
	span
	bytes  uint64
	merged bool // the table is the result of a merge, so it is not merged again
}

// recordTables returns the tables of each log, sorted by their first keys.
func (j *Journal) recordTables() (map[record.VolumeID][]table, error) {
	levels, err := dbOf(j).SSTables()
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

// splitUnneeded splits tables into the unneeded ones, which lie entirely within one of the unused spans, and the needed ones.
func splitUnneeded(tables []table, unused []span) (needed, unneeded []table) {
	for _, t := range tables {
		if slices.ContainsFunc(unused, func(s span) bool { return bytes.Compare(s.lo, t.lo) <= 0 && bytes.Compare(t.hi, s.hi) <= 0 }) {
			unneeded = append(unneeded, t)
		} else {
			needed = append(needed, t)
		}
	}
	return needed, unneeded
}

// mergeable returns the key span of each run of tables that is worth merging. Such a run has at least mergeLeast
// consecutive tables, each below small bytes and not yet merged.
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

// thinPause is the janitor's pause after thinTables. The pause bounds the CPU that thinTables takes from clients. It
// therefore ends early once pebble has stopped flushing, unless thinTables has failed.
type thinPause struct {
	until     time.Time
	failed    bool
	flushes   uint64    // pebble's flush count at the last check
	flushedAt time.Time // when the flush count last changed
}

func pauseAfter(began, now time.Time, flushes uint64, failed bool) thinPause {
	pause := thinPauseFactor * now.Sub(began)
	if failed {
		pause = max(pause, thinRetry)
	}
	return thinPause{until: now.Add(pause), failed: failed, flushes: flushes, flushedAt: now}
}

// lasts reports whether the janitor must still pause, given pebble's present flush count.
func (r *thinPause) lasts(now time.Time, flushes uint64) bool {
	if flushes != r.flushes {
		r.flushes = flushes
		r.flushedAt = now
	}
	return now.Before(r.until) && (r.failed || now.Sub(r.flushedAt) < thinQuiet)
}

// thinTables reduces the number of pebble's tables. It frees the tables that hold only trimmed records, if there are
// many, and merges small tables whose records are still needed.
func (w *janitor) thinTables(ctx context.Context, j *Journal) {
	if j.Err() != nil || !j.space.canFree() {
		return
	}
	all, err := j.recordTables()
	if err != nil {
		j.o.Logger.Warn("the tables of the journal's database could not be listed for merging; tried again later", "err", err)
		return
	}
	logs := j.openLogs()
	var runs []span
	var count, size uint64
	for _, l := range logs {
		if len(all[l.v]) <= unneededPerLog {
			continue
		}
		needed, unneeded := splitUnneeded(all[l.v], l.unusedSpans(false))
		runs = append(runs, mergeable(needed, j.o.MemTableBytes/mergeLeast/2)...)
		for _, t := range unneeded[min(unneededPerLog, len(unneeded)):] {
			count++
			size += t.bytes
		}
	}
	if count >= unneededLeast || size >= memTables*j.o.MemTableBytes {
		w.freeTables(ctx, j, logs, all)
	}
	w.merge(ctx, j, runs)
}

// freeTables frees the unneeded tables of all logs.
func (w *janitor) freeTables(ctx context.Context, j *Journal, logs []*Log, all map[record.VolumeID][]table) {
	for _, l := range logs {
		if len(all[l.v]) == 0 {
			continue
		}
		for _, s := range l.unusedSpans(true) {
			if _, unneeded := splitUnneeded(all[l.v], []span{s}); len(unneeded) > 0 {
				w.add(l, s)
			}
		}
	}
	w.excise(ctx, j, false)
}

// unusedSpans returns the key spans below the log's end that hold neither live nor quarantined records. They also cover
// the tables whose records an earlier process deleted, which no garbage list contains. If commit is set, unusedSpans
// first writes any deferred trim, so that the spans may be freed. It returns nil if it cannot tell now.
func (l *Log) unusedSpans(commit bool) []span {
	if !l.write.TryLock() { // do not block, because the writer may be waiting for the janitor to free disk space
		l.j.janitor.noteTables()
		return nil
	}
	defer l.write.Unlock()
	if l.bad != nil || l.removed.Load() {
		return nil
	}
	if commit && l.deleted < l.state.begin.Seq {
		if err := l.deleteTrimmed(); err != nil {
			return nil // the error has failed the journal
		}
	}
	owned, _, err := l.quarantinedRanges()
	if err != nil {
		return nil // a quarantine might own any key
	}
	return l.complement(append(owned, l.state.ranges(l.state.begin.Seq+1, l.last.Seq)...), l.end())
}

// merge rewrites each run of tables as one table.
func (w *janitor) merge(ctx context.Context, j *Journal, runs []span) {
	for _, s := range runs {
		if ctx.Err() != nil || j.Err() != nil || j.space.short.Load() {
			return
		}
		if err := dbOf(j).Compact(ctx, s.lo, s.hi, false); err != nil && ctx.Err() == nil {
			j.o.Logger.Warn("small tables of the journal's database could not be merged; tried again later", "err", err)
			w.stuck = true
		}
		j.freePacks()
	}
}

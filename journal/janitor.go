package journal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Comes from: deletions of records, and each flush of pebble. Does: frees the space of deleted records in
// tables, and keeps the number of tables small. Pebble's own compactions are switched off: they would copy
// records, which are never rewritten and soon trimmed.

// deletedSpan is a range of record keys that were deleted, but whose space in pebble's tables may not be freed yet.
type deletedSpan struct {
	span
	bytes         uint64
	hasTombstone  bool   // deleted by DeleteRange, whose tombstone may stay in a memtable for two more flushes
	flushesBefore uint64 // pebble's flush count when the range was deleted
}

// garbage lists, in order, a log's deleted ranges that may still be in tables.
type garbage struct {
	mu    sync.Mutex
	list  []deletedSpan
	fresh uint64 // bytes deleted since this log last woke the janitor
	ever  bool   // list has had an entry, so deleted records or their tombstones may be in the memtable
}

// dropped adds deleted key spans, which total n bytes, to the log's garbage list. It wakes the janitor once a
// memtable's worth has accumulated. hasTombstone says that a DeleteRange was written for the spans.
func (l *Log) dropped(drop []span, n uint64, hasTombstone bool) {
	w := &l.j.janitor
	g := &l.garbage
	flushesBefore := w.flushes.Load()
	g.mu.Lock()
	g.ever = g.ever || len(drop) > 0
	for i, d := range drop {
		if i > 0 {
			n = 0 // the first span has accounted for all n bytes
		}
		k := len(g.list) - 1
		if k >= 0 && g.list[k].hasTombstone == hasTombstone && g.list[k].flushesBefore == flushesBefore && bytes.Equal(g.list[k].hi, d.lo) {
			g.list[k].hi = d.hi
			g.list[k].bytes += n
		} else {
			g.list = append(g.list, deletedSpan{d, n, hasTombstone, flushesBefore})
		}
		g.fresh += n
	}
	enough := g.fresh >= l.j.o.MemTableBytes
	if enough {
		g.fresh = 0
	}
	g.mu.Unlock()
	if enough {
		w.wake()
	}
}

// take removes from the garbage list, and returns, the spans that are worth excising now. They are worth it if they
// occupy a memtable's size in tables, if there are enough of them to slow down reads, or if they are old, since each
// flush may have added a small table. take skips deletions that may still be in the memtable, because Excise would
// force a flush, unless they are very large or space is needed now.
func (g *garbage) take(j *Journal, needed bool) []span {
	g.mu.Lock()
	defer g.mu.Unlock()
	flushes := j.janitor.flushes.Load()
	ripe := len(g.list)
	old := 0
	for old < len(g.list) && flushes >= g.list[old].flushesBefore+leftoversMax {
		old++
	}
	for i, w := range g.list {
		if w.hasTombstone && flushes < w.flushesBefore+2 {
			ripe = i
			break
		}
	}
	all := memTables * j.o.MemTableBytes
	if needed {
		all = min(all, trimBytes)
	}
	switch {
	case j.onDisk(join(g.list)) >= all:
		ripe = len(g.list)
	case ripe >= leftoversMax || j.onDisk(join(g.list[:ripe])) >= j.o.MemTableBytes:
	case old > 0:
		ripe = old // only the old spans, because newer ones may be in the memtable, which Excise would flush
	default:
		return nil
	}
	out := join(g.list[:ripe])
	g.list = append(g.list[:0:0], g.list[ripe:]...)
	return out
}

// join returns the spans of a list, with adjacent ones merged.
func join(list []deletedSpan) []span {
	var out []span
	for _, w := range list {
		if k := len(out) - 1; k >= 0 && bytes.Equal(out[k].hi, w.lo) {
			out[k].hi = w.hi
		} else {
			out = append(out, w.span)
		}
	}
	return out
}

// onDisk estimates the bytes that the spans occupy in tables.
func (j *Journal) onDisk(list []span) (sum uint64) {
	for _, s := range list {
		n, err := dbOf(j).EstimateDiskUsage(s.lo, s.hi)
		if err != nil {
			continue // the estimate only affects the timing of a cleanup
		}
		sum += n
	}
	return sum
}

// logSpan is a span of the keys of one log.
type logSpan struct {
	span
	log *Log
}

// janitor frees the space of deleted records. Its goroutine, run, lasts from start to stop.
type janitor struct {
	flushes atomic.Uint64 // pebble's flushes since Open
	asked   atomic.Bool   // set by FreeUnused: free space even if the disk is not nearly full
	signal  chan struct{} // wakes the janitor's goroutine; capacity 1, because one pending wake-up is enough
	cancel  context.CancelFunc
	done    chan struct{}

	tablesChanged chan struct{} // capacity 1: after a flush or a trim, thinTables may have work
	flushAsked    chan struct{} // capacity 1: a trim has found that a flush pays now
	used          chan struct{} // capacity 1: a log was opened, changed or dropped
	excising      chan struct{} // a lock, held over each excise

	mu    sync.Mutex
	spans []logSpan // deleted key ranges whose space is to be freed, in addition to those in the logs' garbage lists

	compacted uint64    // pebble's flush count at the last call of Compact; owned by run
	usedAt    time.Time // when the janitor last noticed a use; owned by run
	freedAt   time.Time // when space was last freed because it was short; owned by run
	stuck     bool      // a span could not be freed or merged since the last call of thinTables; owned by run
}

func (w *janitor) init() {
	w.signal = make(chan struct{}, 1)
	w.tablesChanged = make(chan struct{}, 1)
	w.flushAsked = make(chan struct{}, 1)
	w.used = make(chan struct{}, 1)
	w.excising = make(chan struct{}, 1)
}

func (w *janitor) start(j *Journal) {
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	w.done = make(chan struct{})
	go w.run(ctx, j)
}

func (w *janitor) stop() {
	w.cancel()
	<-w.done
}

// notify leaves a signal in c, unless one waits there.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (w *janitor) wake() { notify(w.signal) }

// noteTables tells the janitor that pebble's tables have changed, so that it soon frees or merges some (thinTables).
func (w *janitor) noteTables() { notify(w.tablesChanged) }

// noteUse tells the janitor that the journal is not idle.
func (w *janitor) noteUse() { notify(w.used) }

// idle reports whether the journal has been unused for idleAfter.
func (w *janitor) idle() bool {
	select {
	case <-w.used:
		w.usedAt = time.Now()
	default:
	}
	return time.Since(w.usedAt) >= idleAfter
}

// askForFlush has the janitor flush the memtable before it is full. It does not wait.
func (w *janitor) askForFlush() { notify(w.flushAsked) }

// flushed counts a flush of pebble's memtable, and wakes the janitor. Pebble calls it at the end of each flush.
func (w *janitor) flushed() {
	w.flushes.Add(1)
	w.noteTables()
	w.wake()
}

// add queues a span of deleted keys for excision, and wakes the janitor. It is for spans that the log's garbage list
// may not contain.
func (w *janitor) add(l *Log, s span) {
	w.mu.Lock()
	w.spans = append(w.spans, logSpan{s, l})
	w.mu.Unlock()
	w.wake()
}

func (w *janitor) run(ctx context.Context, j *Journal) {
	defer close(w.done)
	shrink := time.NewTimer(shrinkEvery) // not a ticker: after a delay, two ticks in quick succession would make a busy log look quiet
	defer shrink.Stop()
	thin := time.NewTimer(thinEvery)
	defer thin.Stop()
	var rest thinPause
	var used <-chan struct{}    // nil while the timer shrink is running
	var changed <-chan struct{} // nil while the timer thin is running
	for {
		select {
		case <-ctx.Done():
			return
		case <-shrink.C:
			j.shrinkPayloads(false)
			if j.o.Pool.shared() && w.idle() && !j.space.short.Load() {
				j.files.drop()
				used = w.used
			} else {
				shrink.Reset(shrinkEvery)
			}
			continue
		case <-used:
			used = nil
			w.usedAt = time.Now()
			shrink.Reset(shrinkEvery)
			continue
		case <-w.flushAsked:
			j.flushEarly()
			continue
		case <-changed:
			changed = nil
			thin.Reset(thinEvery)
			continue
		case <-thin.C:
			began := time.Now()
			if rest.lasts(began, w.flushes.Load()) {
				thin.Reset(thinEvery)
				continue
			}
			w.thinTables(ctx, j)
			rest = pauseAfter(began, time.Now(), w.flushes.Load(), w.stuck)
			w.stuck = false
			changed = w.tablesChanged
			continue
		case <-w.signal:
		}
		needed := w.freeIfShort(j)
		j.recycle()
		j.freePacks()
		w.excise(ctx, j, needed)
		w.compact(ctx, j)
		if j.space.hasSpaceForBallast() {
			j.ballast.make()
			j.gate.overQuota.CompareAndSwap(true, j.ballast.needsCreating())
		}
	}
}

// flushEarly starts the flush that a trim has asked for, unless pebble has begun one since.
func (j *Journal) flushEarly() {
	if j.Err() == nil && mayFlushEarly(j.files.logged.Load(), int64(j.o.MemTableBytes)) {
		j.startFlush()
	}
}

// startFlush starts a flush of the memtable, and does not wait for its end.
func (j *Journal) startFlush() {
	if _, err := dbOf(j).AsyncFlush(); err != nil {
		j.o.Logger.Warn("the journal's write-ahead logs could not be flushed; retrying later", "err", err)
	}
}

// FreeUnused frees spare files and trimmed records soon, as the journal does by itself when its disk is nearly
// full. It does not wait.
func (j *Journal) FreeUnused() {
	j.janitor.asked.Store(true)
	j.janitor.wake()
}

// freeIfShort starts to free disk space if space is short or FreeUnused was called, and reports whether it did. It removes
// old WAL files and spare payload files, and flushes the memtable, which drops trimmed records and frees the current
// WAL files. It acts at most once per cleanEvery.
func (w *janitor) freeIfShort(j *Journal) bool {
	if !w.asked.Swap(false) && !j.space.short.Load() || time.Since(w.freedAt) < cleanEvery || j.Err() != nil {
		return false
	}
	w.freedAt = time.Now()
	j.files.drop()
	j.payloads.drop()
	j.shrinkPayloads(true)
	// Flush only if the WAL holds between half a memtable and two. With two or more a flush is already under way, and
	// another would wait for it.
	if n, m := j.files.logged.Load(), int64(j.o.MemTableBytes); n >= m/2 && n < 2*m {
		j.startFlush()
	}
	return true
}

func (w *janitor) excise(ctx context.Context, j *Journal, needed bool) {
	if !j.space.canFree() {
		return
	}
	w.mu.Lock()
	all := w.spans
	w.spans = nil
	w.mu.Unlock()
	for _, l := range j.openLogs() {
		for _, s := range l.garbage.take(j, needed) {
			all = append(all, logSpan{s, l})
		}
	}
	if len(all) == 0 || j.Err() != nil {
		return
	}
	// Sync the WAL first, because Excise is durable at once. If a crash undid the trims that made these ranges garbage,
	// a log would be left with a hole.
	if err := j.syncAll(); err != nil {
		return
	}
	for _, s := range all {
		if ctx.Err() != nil {
			return
		}
		if err := w.freeUnlessRemoved(ctx, s); err != nil && ctx.Err() == nil {
			j.o.Logger.Warn("trimmed records could not be freed; tried again when the journal is opened", "err", err)
			w.stuck = true
		}
		j.freePacks() // also free packed files now, because thousands of spans take long and the space may be needed
	}
}

// freeUnlessRemoved frees a span, unless its log was dropped while the janitor worked through its list.
func (w *janitor) freeUnlessRemoved(ctx context.Context, s logSpan) error {
	w.excising <- struct{}{}
	defer func() { <-w.excising }()
	if s.log.removed.Load() {
		return nil
	}
	return s.log.j.free(ctx, s.span)
}

// awaitExcise waits until the janitor has finished the key range that it is now removing from pebble's tables (Excise),
// if any.
func (w *janitor) awaitExcise() {
	w.excising <- struct{}{}
	<-w.excising
}

// free excises a span from the tables. When the span splits a table, pebble (v2.1.7) seeks the neighbouring
// key and mistakes an error for the absence of one, so a damaged block there would drop the rest of the
// table. Hence free reads both neighbours first.
func (j *Journal) free(ctx context.Context, s span) error {
	it, err := dbOf(j).NewIter(nil)
	if err != nil {
		return err
	}
	it.SeekLT(s.lo)
	err = it.Error()
	if err == nil && s.hi != nil {
		it.SeekGE(s.hi)
		err = it.Error()
	}
	if err = errors.Join(err, it.Close()); err != nil {
		return fmt.Errorf("the keys next to the range to be freed cannot be read: %w", err)
	}
	return dbOf(j).Excise(ctx, pebble.KeyRange{Start: s.lo, End: s.hi})
}

// compact merges the pebble tables that hold the keys other than records, such as log states and meta values. It does
// so every compactEvery flushes, because each flush adds one such table.
func (w *janitor) compact(ctx context.Context, j *Journal) {
	n := w.flushes.Load()
	if n < w.compacted+compactEvery || j.Err() != nil {
		return
	}
	if err := dbOf(j).Compact(ctx, []byte{keyFormat}, []byte{keyRecord}, false); err != nil && ctx.Err() == nil {
		j.o.Logger.Warn("the journal's metadata keys could not be compacted; tried again later", "err", err)
	}
	w.compacted = n
}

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

// waste is a deleted run of record keys.
type waste struct {
	span
	bytes uint64
	tomb  bool   // deleted by DeleteRange: stays in the memtable for two flushes after born
	born  uint64 // flushes before it was deleted
}

// garbage lists, in order, a log's deleted ranges that may still be in tables.
type garbage struct {
	mu    sync.Mutex
	list  []waste
	fresh uint64 // bytes added since the janitor was woken
}

// dropped records deleted spans that total n bytes.
func (l *Log) dropped(drop []span, n uint64, tomb bool) {
	w := &l.j.janitor
	g := &l.garbage
	born := w.flushes.Load()
	g.mu.Lock()
	for i, d := range drop {
		if i > 0 {
			n = 0 // counted with the first
		}
		k := len(g.list) - 1
		if k >= 0 && g.list[k].tomb == tomb && g.list[k].born == born && bytes.Equal(g.list[k].hi, d.lo) {
			g.list[k].hi = d.hi
			g.list[k].bytes += n
		} else {
			g.list = append(g.list, waste{d, n, tomb, born})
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

// take removes and returns the spans that are worth excising now. They are if they occupy a memtable's size in tables,
// if there are enough to slow down reads, or if they are old, since each flush may have added a small table. It skips
// deletions that may still be in the memtable, because Excise would force a flush, unless they are very large
// or space is needed now.
func (g *garbage) take(j *Journal, needed bool) []span {
	g.mu.Lock()
	defer g.mu.Unlock()
	flushes := j.janitor.flushes.Load()
	ripe := len(g.list)
	old := 0
	for old < len(g.list) && flushes >= g.list[old].born+leftoversMax {
		old++
	}
	for i, w := range g.list {
		if w.tomb && flushes < w.born+2 {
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
		ripe = old // the rest may be in the memtable, which Excise would flush
	default:
		return nil
	}
	out := join(g.list[:ripe])
	g.list = append(g.list[:0:0], g.list[ripe:]...)
	return out
}

// join returns the spans of a list, with adjacent ones merged.
func join(list []waste) []span {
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
		n, err := j.db.EstimateDiskUsage(s.lo, s.hi)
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
	asked   atomic.Bool   // by FreeUnused
	signal  chan struct{} // capacity 1: a pending wake-up is enough
	cancel  context.CancelFunc
	done    chan struct{}

	tablesChanged chan struct{} // capacity 1: after a flush or a trim, thinTables may have work
	excising      chan struct{} // a lock, held over each excise

	mu    sync.Mutex
	spans []logSpan // to be excised, in addition to the logs' garbage

	compacted uint64    // flushes at the last compaction; owned by run
	pressed   time.Time // when space was last freed because it was short; owned by run
	stuck     bool      // a span could not be freed or merged since the last call of thinTables; owned by run
}

func (w *janitor) init() {
	w.signal = make(chan struct{}, 1)
	w.tablesChanged = make(chan struct{}, 1)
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

func (w *janitor) wake() {
	select {
	case w.signal <- struct{}{}:
	default:
	}
}

// noteTables schedules a call of thinTables.
func (w *janitor) noteTables() {
	select {
	case w.tablesChanged <- struct{}{}:
	default:
	}
}

// flushed is called by pebble at the end of each flush.
func (w *janitor) flushed() {
	w.flushes.Add(1)
	w.noteTables()
	w.wake()
}

// add hands over a deleted range that the log's garbage may not list.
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
	var rest tableRest
	var changed <-chan struct{} // nil while thin runs
	for {
		select {
		case <-ctx.Done():
			return
		case <-shrink.C:
			j.shrinkPayloads(false)
			shrink.Reset(shrinkEvery)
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
			rest = restAfter(began, time.Now(), w.flushes.Load(), w.stuck)
			w.stuck = false
			changed = w.tablesChanged
			continue
		case <-w.signal:
		}
		needed := w.press(j)
		j.recycle()
		j.freePacks()
		w.excise(ctx, j, needed)
		w.compact(ctx, j)
		if j.space.hasSpaceForBallast() {
			j.ballast.make()
		}
	}
}

// FreeUnused frees spare files and trimmed records soon, as the journal does by itself when its disk is nearly
// full. It does not wait.
func (j *Journal) FreeUnused() {
	j.janitor.asked.Store(true)
	j.janitor.wake()
}

// press starts freeing space if it is short, and reports whether it did. It removes old logs and flushes the
// others to tables, which drops trimmed records. It acts at most once per cleanEvery.
func (w *janitor) press(j *Journal) bool {
	if !w.asked.Swap(false) && !j.space.short.Load() || time.Since(w.pressed) < cleanEvery || j.Err() != nil {
		return false
	}
	w.pressed = time.Now()
	j.files.drop()
	j.payloads.drop()
	j.shrinkPayloads(true)
	// With two memtables or more a flush is under way, and one more would wait for it.
	if n, m := j.files.logged.Load(), int64(j.o.MemTableBytes); n >= m/2 && n < 2*m {
		if _, err := j.db.AsyncFlush(); err != nil {
			j.o.Logger.Warn("the journal's write-ahead logs could not be flushed; retrying later", "err", err)
		}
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
	// Excise is durable at once. The begin positions that make these ranges garbage must be durable first, or a crash
	// would leave a log with a hole.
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
		j.freePacks() // because thousands of spans take long, and the space of packed files may be needed now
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

// awaitExcise waits for the excise that is under way, if any.
func (w *janitor) awaitExcise() {
	w.excising <- struct{}{}
	<-w.excising
}

// free excises a span from the tables. When the span splits a table, pebble (v2.1.7) seeks the neighbouring
// key and mistakes an error for the absence of one, so a damaged block there would drop the rest of the
// table. Hence free reads both neighbours first.
func (j *Journal) free(ctx context.Context, s span) error {
	it, err := j.db.NewIter(nil)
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
	return j.db.Excise(ctx, pebble.KeyRange{Start: s.lo, End: s.hi})
}

// compact merges the tables of the small keys: each flush adds one.
func (w *janitor) compact(ctx context.Context, j *Journal) {
	n := w.flushes.Load()
	if n < w.compacted+compactEvery || j.Err() != nil {
		return
	}
	if err := j.db.Compact(ctx, []byte{keyFormat}, []byte{keyRecord}, false); err != nil && ctx.Err() == nil {
		j.o.Logger.Warn("small keys could not be compacted; tried again later", "err", err)
	}
	w.compacted = n
}

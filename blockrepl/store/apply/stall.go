package apply

import (
	"sync"
	"time"
)

// Comes from: the Writers of all volumes, with each batch that they begin and end. Does: notices that a store's
// journal has batches, and completes none of them. Goes to: every volume in that store.
//
// All volumes of a store share its journal. Without this, each would find out by itself, and only after its first write.

// stallTicks is the number of timer ticks without a completed batch after which the journal counts as hung. The watch
// counts ticks instead of reading a clock, so that a pause of the whole process does not count.
const stallTicks = 40

// StallWatch reports when a store's journal hangs, and when it answers again. It has a timer only while batches are
// under way. A nil StallWatch does nothing.
type StallWatch struct {
	limit   time.Duration
	changed func(hangsFor time.Duration)

	mu       sync.Mutex // also orders the calls of changed
	underWay int        // the number of batches that the journal has not completed
	quiet    int        // ticks since a batch last ended
	ticking  bool
	hung     bool
}

// NewStallWatch returns a watch that calls changed with limit once the journal has completed no batch for that long, and
// with 0 when a batch ends afterwards. changed must not block.
func NewStallWatch(limit time.Duration, changed func(hangsFor time.Duration)) *StallWatch {
	return &StallWatch{limit: limit, changed: changed}
}

func (w *StallWatch) begin() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.underWay++
	if !w.ticking && !w.hung {
		w.ticking = true
		time.AfterFunc(w.limit/stallTicks, w.tick)
	}
}

// end notes that the journal has completed a batch. A failed batch counts too, because the failure is handled
// elsewhere.
func (w *StallWatch) end() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.underWay--
	w.quiet = 0
	if w.hung {
		w.hung = false
		w.ticking = true
		time.AfterFunc(w.limit/stallTicks, w.tick)
		w.changed(0)
	}
}

func (w *StallWatch) tick() {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.underWay == 0:
		w.ticking = false
	case w.quiet < stallTicks:
		w.quiet++
		time.AfterFunc(w.limit/stallTicks, w.tick)
	default:
		w.hung = true
		w.ticking = false
		w.changed(w.limit)
	}
}

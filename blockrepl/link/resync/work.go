package resync

import (
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Progress is the progress of an operation on a whole image.
type Progress struct {
	What        string          // of a Work
	Source      record.ServerID // of a resync
	Done, Total int64           // bytes
	Sent        int64           // differing bytes of a resync
	Left        time.Duration   // estimated from the rate so far; 0 if nothing is done yet
	Waits       string          // why a Work is stalled, or ""
}

// left estimates the time for rest bytes from the time that done bytes took.
func left(took time.Duration, done, rest int64) time.Duration {
	if done <= 0 {
		return 0
	}
	return time.Duration(float64(took) / float64(done) * float64(rest))
}

// effort counts the bytes that a pass has compared, and those that it expects to. Skipped holes take no time, so
// they are in neither.
type effort struct{ spent, rest atomic.Int64 }

func (e *effort) spend(n int64) {
	e.spent.Add(n)
	e.rest.Add(-n)
}

func (e *effort) left(took time.Duration) time.Duration {
	return left(took, e.spent.Load(), e.rest.Load())
}

// Works tracks long image operations for the status: a verify, an init, the scan of a new device, or the
// zeroing of a grown one. If several run at once, it shows the newest.
type Works struct {
	Clock func() replica.Time

	shown atomic.Pointer[Work]
}

// Work is one operation tracked by Works.
type Work struct {
	of    *Works
	what  string
	total int64
	began replica.Time
	done  atomic.Int64
	waits atomic.Pointer[string]
}

// Begin registers an operation on total bytes, until End.
func (s *Works) Begin(what string, total int64) *Work {
	w := &Work{of: s, what: what, total: total, began: s.Clock()}
	s.shown.Store(w)
	return w
}

// Reach notes that everything below an offset is done.
func (w *Work) Reach(off int64) { w.done.Store(min(off, w.total)) }

// Wait records why the operation is stalled; nil clears it.
func (w *Work) Wait(why error) {
	text := ""
	if why != nil {
		text = why.Error()
	}
	w.waits.Store(&text)
}

// End unregisters the operation.
func (w *Work) End() { w.of.shown.CompareAndSwap(w, nil) }

// Progress returns the progress of the shown operation, or false if there is none.
func (s *Works) Progress() (Progress, bool) {
	w := s.shown.Load()
	if w == nil {
		return Progress{}, false
	}
	done := w.done.Load()
	p := Progress{What: w.what, Done: done, Total: w.total, Left: left(s.Clock().Sub(w.began), done, w.total-done)}
	if why := w.waits.Load(); why != nil {
		p.Waits = *why
	}
	return p, true
}

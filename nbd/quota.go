package nbd

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// quota counts the memory that the requests of one connection hold, from being read until their reply is written (or dropped).
//
// Only the reader of the connection acquires; any goroutine releases. Usage beyond the connection's reserve
// is taken from the server's budget, so that the sum over all connections is bounded and a connection with
// slow replies cannot starve one whose requests are small.
type quota struct {
	maxReqs  int32
	maxBytes int64
	budget   *budget
	share    *share // the export's share of the server's budget

	reqs  atomic.Int32 // Invariant: 0 <= reqs <= maxReqs
	bytes atomic.Int64 // Invariant: 0 <= bytes <= maxBytes

	waiting atomic.Bool   // a goroutine waits on wake
	wake    chan struct{} // capacity 1
}

func newQuota(l Limits, b *budget) quota {
	return quota{maxReqs: int32(l.MaxRequests), maxBytes: l.MaxConnBytes, budget: b, share: &share{}, wake: make(chan struct{}, 1)}
}

// beyond returns how many of n bytes exceed connReserve, and so must come from the server's budget.
func beyond(n int64) int64 { return max(0, n-connReserve) }

// fits reports whether a request of n bytes may start.
func (q *quota) fits(n int64) bool {
	return q.reqs.Load() < q.maxReqs && q.bytes.Load()+n <= q.maxBytes
}

// tryAcquire reserves quota for one request of n bytes, and reports whether it could do so without waiting.
func (q *quota) tryAcquire(n int64) bool {
	if !q.fits(n) {
		return false
	}
	sum := q.bytes.Add(n)
	if need := beyond(sum) - beyond(sum-n); need > 0 && !q.budget.tryTake(q.share, need) {
		// Undo the addition. A concurrent release may have returned part of need to the budget, although need was never
		// taken from it, so correct the budget by that amount.
		sum = q.bytes.Add(-n)
		q.budget.give(q.share, beyond(sum+n)-beyond(sum)-need)
		return false
	}
	q.reqs.Add(1)
	return true
}

// acquire reserves quota for one request of n bytes. It waits until quota is available or ctx ends.
func (q *quota) acquire(ctx context.Context, n int64) error {
	if err := q.await(ctx, func() bool { return q.fits(n) }); err != nil {
		return err
	}
	sum := q.bytes.Add(n)
	if need := beyond(sum) - beyond(sum-n); need > 0 {
		if err := q.budget.take(ctx, q.share, need); err != nil {
			sum = q.bytes.Add(-n)
			q.budget.give(q.share, beyond(sum+n)-beyond(sum)-need)
			return err
		}
	}
	q.reqs.Add(1)
	return nil
}

// release returns the quota of reqs requests that held n bytes in total.
func (q *quota) release(reqs int32, n int64) {
	if n > 0 {
		sum := q.bytes.Add(-n)
		if back := beyond(sum+n) - beyond(sum); back > 0 {
			q.budget.give(q.share, back)
		}
	}
	if left := q.reqs.Add(-reqs); left < 0 {
		panic("nbd: bug: a request was released twice")
	}
	if q.waiting.Load() {
		select {
		case q.wake <- struct{}{}:
		default:
		}
	}
}

// idle waits until the connection has no request in flight, or ctx ends.
func (q *quota) idle(ctx context.Context) error {
	return q.await(ctx, func() bool { return q.reqs.Load() == 0 })
}

func (q *quota) await(ctx context.Context, ready func() bool) error {
	q.waiting.Store(true)
	defer q.waiting.Store(false)
	for !ready() {
		select {
		case <-q.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// budget is the buffer space that all connections of a server share. It is granted in FIFO order, so that large
// requests do not starve. While several exports are open, each export may hold at most as much as it leaves free, or a
// single request, so that a hung export does not block the others.
type budget struct {
	mu      sync.Mutex
	free    int64
	waiters []*budgetWaiter   // in FIFO order; at most one for each connection
	shares  map[string]*share // of the exports that are open, by name
}

// share is the part of the budget that an export's connections hold. Guarded by budget.mu.
type share struct {
	used    int64
	open    int  // the number of connections that have the export open
	waiting bool // used only within grantLocked: an earlier waiter of this export must keep waiting
}

type budgetWaiter struct {
	share *share
	n     int64
	ready chan struct{} // closed once the n bytes are granted
}

// open counts one more connection to an export, and returns the export's share of the budget. The caller must call
// close later.
func (b *budget) open(export string) *share {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.shares[export]
	if s == nil {
		s = (&share{})
		if b.shares == nil {
			b.shares = map[string]*share{}
		}
		b.shares[export] = s
	}
	s.open++
	return s
}

func (b *budget) close(export string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if s := b.shares[export]; s.open > 1 {
		s.open--
		return
	}
	delete(b.shares, export)
	b.grantLocked() // a sole remaining export may use the whole budget
}

// beyondLocked reports whether n more bytes would give an export more of the budget than it leaves free. That limit
// applies only while several exports are open, and not to an export that holds nothing.
func (b *budget) beyondLocked(s *share, n int64) bool {
	return len(b.shares) > 1 && s.used > 0 && s.used+n > b.free-n
}

func (b *budget) tryTake(s *share, n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.tryTakeLocked(s, n)
}

func (b *budget) tryTakeLocked(s *share, n int64) bool {
	if b.free < n || b.beyondLocked(s, n) {
		return false
	}
	for _, w := range b.waiters {
		if w.share == s || !b.beyondLocked(w.share, w.n) {
			return false
		}
	}
	b.free -= n
	s.used += n
	return true
}

func (b *budget) take(ctx context.Context, s *share, n int64) error {
	b.mu.Lock()
	if b.tryTakeLocked(s, n) {
		b.mu.Unlock()
		return nil
	}
	w := &budgetWaiter{share: s, n: n, ready: make(chan struct{})}
	b.waiters = append(b.waiters, w)
	b.mu.Unlock()
	select {
	case <-w.ready:
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	select {
	case <-w.ready: // the bytes were granted just as ctx ended, so return them to the budget
		b.free += n
		s.used -= n
	default:
		b.waiters = slices.DeleteFunc(b.waiters, func(o *budgetWaiter) bool { return o == w })
	}
	b.grantLocked()
	return ctx.Err()
}

func (b *budget) give(s *share, n int64) {
	if n == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += n
	s.used -= n
	b.grantLocked()
}

// grantLocked grants free bytes to the waiters in order. A waiter is overtaken only if its export exceeds its
// share, and only by other exports.
func (b *budget) grantLocked() {
	if len(b.waiters) == 0 {
		return
	}
	for _, w := range b.waiters {
		w.share.waiting = false
	}
	full := false
	b.waiters = slices.DeleteFunc(b.waiters, func(w *budgetWaiter) bool {
		switch {
		case full || w.share.waiting:
			return false
		case b.beyondLocked(w.share, w.n):
			w.share.waiting = true
			return false
		case w.n > b.free:
			full = true
			return false
		}
		b.free -= w.n
		w.share.used += w.n
		close(w.ready)
		return true
	})
}

package memory

import (
	"context"
	"sync/atomic"
)

// Quota counts the memory that the requests of one connection hold, from being read until their reply is written or dropped.
//
// Only the reader of the connection acquires; any goroutine releases. What exceeds ConnReserve is taken from the
// volume's account.
type Quota struct {
	maxReqs  int32
	maxBytes int64
	account  *Account

	reqs  atomic.Int32 // Invariant: 0 <= reqs <= maxReqs
	bytes atomic.Int64 // Invariant: 0 <= bytes <= maxBytes

	waiting atomic.Bool   // a goroutine waits on wake
	wake    chan struct{} // capacity 1
}

// NewQuota returns a quota for so many requests and bytes. The caller must call Open before it acquires.
func NewQuota(maxReqs int, maxBytes int64) *Quota {
	return &Quota{maxReqs: int32(maxReqs), maxBytes: maxBytes, wake: make(chan struct{}, 1)}
}

// Open makes the quota draw on the account that key identifies in p.
func (q *Quota) Open(p *Pool, key any) { q.account = p.Open(key) }

// Close returns all that the connection still holds to the pool. Nothing may be acquired or released afterwards.
func (q *Quota) Close() {
	if q.account != nil {
		q.account.Give(beyond(q.bytes.Swap(0)))
		q.account.Close()
	}
}

// Held returns the requests in flight, and their bytes.
func (q *Quota) Held() (reqs int, bytes int64) { return int(q.reqs.Load()), q.bytes.Load() }

// beyond returns how many of n bytes exceed ConnReserve, and so must come from the pool.
func beyond(n int64) int64 { return max(0, n-ConnReserve) }

// fits reports whether a request of n bytes may start.
func (q *Quota) fits(n int64) bool {
	return q.reqs.Load() < q.maxReqs && q.bytes.Load()+n <= q.maxBytes
}

// TryAcquire reserves quota for one request of n bytes, and reports whether it could do so without waiting.
func (q *Quota) TryAcquire(n int64) bool {
	if !q.fits(n) {
		return false
	}
	sum := q.bytes.Add(n)
	if need := beyond(sum) - beyond(sum-n); need > 0 && !q.account.TryTake(need) {
		q.undo(n, need)
		return false
	}
	q.reqs.Add(1)
	return true
}

// undo takes back the addition of n bytes, of which need were refused by the pool. A concurrent Release may have given
// part of need to the pool, although it was never taken, so undo corrects the account by that amount.
func (q *Quota) undo(n, need int64) {
	sum := q.bytes.Add(-n)
	q.account.Give(beyond(sum+n) - beyond(sum) - need)
}

// Acquire reserves quota for one request of n bytes. It waits until quota is available or ctx ends.
func (q *Quota) Acquire(ctx context.Context, n int64) error {
	if err := q.await(ctx, func() bool { return q.fits(n) }); err != nil {
		return err
	}
	sum := q.bytes.Add(n)
	if need := beyond(sum) - beyond(sum-n); need > 0 {
		if err := q.account.Take(ctx, need); err != nil {
			q.undo(n, need)
			return err
		}
	}
	q.reqs.Add(1)
	return nil
}

// Release returns the quota of reqs requests that held n bytes in total.
func (q *Quota) Release(reqs int32, n int64) {
	if n > 0 {
		sum := q.bytes.Add(-n)
		if back := beyond(sum+n) - beyond(sum); back > 0 {
			q.account.Give(back)
		}
	}
	if left := q.reqs.Add(-reqs); left < 0 {
		panic("blockrepl: bug: a request was released twice")
	}
	if q.waiting.Load() {
		select {
		case q.wake <- struct{}{}:
		default:
		}
	}
}

// Idle waits until the connection has no request in flight, or ctx ends.
func (q *Quota) Idle(ctx context.Context) error {
	return q.await(ctx, func() bool { return q.reqs.Load() == 0 })
}

func (q *Quota) await(ctx context.Context, ready func() bool) error {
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

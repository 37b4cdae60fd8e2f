package apply

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
)

// Budget is the memory that the rings and the appliers of all volumes share.
//
// The rings hold at most max bytes, or twice that if the records are not applied yet, besides the record that was
// added last. A ring that adds records makes space in the rings that have more than an equal share, so a
// volume that has stopped writing keeps nothing from the others.
type Budget struct {
	max  int64
	used atomic.Int64

	mu    sync.Mutex // guards rings; locked before the mutex of a ring
	rings []*Ring    // those that have had a record since they were last cleared

	batches  *memory.Pool  // see Applier.reserve
	sumLoads chan struct{} // a semaphore with an entry for each read of checksums in flight; see prefetch.go
}

// slackDivisor makes an eviction free 1/slackDivisor of the budget more than it must, so that few writes need the lock
// of all volumes.
const slackDivisor = 64

// NewBudget returns a budget of bytesMax for the rings.
func NewBudget(bytesMax int64) *Budget {
	return &Budget{max: bytesMax, batches: memory.NewPool(memory.Applying), sumLoads: make(chan struct{}, sumLoadsMax)}
}

// Used returns the bytes that the rings hold.
func (b *Budget) Used() int64 { return b.used.Load() }

// settle brings the rings back within the budget, after one of them has grown.
func (b *Budget) settle(grown *Ring) {
	if grown.listed.Load() && b.Used() <= b.max {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !grown.listed.Swap(true) {
		b.rings = append(b.rings, grown)
	}
	b.evictLocked(grown, b.max, true)
	b.evictLocked(grown, 2*b.max, false)
}

// evictLocked has the large rings shed records, if all rings together have more than limit.
func (b *Budget) evictLocked(grown *Ring, limit int64, onlyApplied bool) {
	if b.Used() <= limit {
		return
	}
	total := limit - limit/slackDivisor
	share := b.shareLocked(total)
	for _, r := range b.rings {
		keep := 0
		if r == grown {
			keep = 1 // the links are about to send it
		}
		if r.bytes.Load() > share && b.Used() > total {
			r.shed(share, total, keep, onlyApplied)
		}
	}
}

// shareLocked returns how much of total a large ring may keep. The small rings keep what they have, and the large ones
// divide the rest.
func (b *Budget) shareLocked(total int64) int64 {
	equal := total / int64(len(b.rings))
	var large int64
	for _, r := range b.rings {
		if n := r.bytes.Load(); n <= equal {
			total -= n
		} else {
			large++
		}
	}
	return total / max(1, large)
}

// forget drops a ring that was cleared.
func (b *Budget) forget(r *Ring) {
	if !r.listed.Load() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	r.listed.Store(false)
	b.rings = slices.DeleteFunc(b.rings, func(other *Ring) bool { return other == r })
}

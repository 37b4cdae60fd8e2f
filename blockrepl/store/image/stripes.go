package image

import (
	"math/bits"
	"sync"
)

// stripeSet selects some of an image's 64 stripe locks, one bit each. Each MiB of the image belongs to one stripe.
type stripeSet uint64

// stripesOf returns the stripes of n bytes at off; none for n = 0.
func stripesOf(off, n int64) stripeSet {
	if n <= 0 {
		return 0
	}
	first := off >> stripeShift
	last := (off + n - 1) >> stripeShift
	count := last - first + 1
	if count >= stripes {
		return ^stripeSet(0)
	}
	return stripeSet(bits.RotateLeft64(1<<count-1, int(first%stripes)))
}

// stripeLocks are an image's locks. They are always taken in ascending order, to avoid deadlock.
type stripeLocks [stripes]struct {
	sync.RWMutex
	_ [40]byte // a cache line each: avoids false sharing between stripes
}

func (l *stripeLocks) lock(s stripeSet) {
	for ; s != 0; s &= s - 1 {
		l[bits.TrailingZeros64(uint64(s))].Lock()
	}
}

func (l *stripeLocks) unlock(s stripeSet) {
	for ; s != 0; s &= s - 1 {
		l[bits.TrailingZeros64(uint64(s))].Unlock()
	}
}

func (l *stripeLocks) rlock(s stripeSet) {
	for ; s != 0; s &= s - 1 {
		l[bits.TrailingZeros64(uint64(s))].RLock()
	}
}

// tryRLock takes the read locks of all stripes in s without waiting. If one is unavailable, it takes none and returns
// false.
func (l *stripeLocks) tryRLock(s stripeSet) bool {
	for left := s; left != 0; left &= left - 1 {
		if !l[bits.TrailingZeros64(uint64(left))].TryRLock() {
			l.runlock(s &^ left)
			return false
		}
	}
	return true
}

func (l *stripeLocks) runlock(s stripeSet) {
	for ; s != 0; s &= s - 1 {
		l[bits.TrailingZeros64(uint64(s))].RUnlock()
	}
}

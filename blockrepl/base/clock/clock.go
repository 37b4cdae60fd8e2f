// Package clock provides the clock for leases and peer timeouts, and sleeps and locks whose waits can be canceled.
package clock

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"golang.org/x/sys/unix"
)

// Clock reads the boot-time clock, which leases need because it keeps running during a suspend. To avoid a system call,
// it adds a cached offset to the monotonic clock. Only a suspend changes that offset, and a suspend also shifts the
// wall clock against the monotonic clock. So Clock reads the offset again only when it sees such a shift. Setting the
// wall clock causes a shift too.
//
// The cache matters because every read of a volume checks the lease, and the system call costs 3 % of a 4 KiB read.
type Clock struct {
	now  func() (wall, mono int64) // reads the wall clock and the monotonic clock, in ns
	boot func() int64              // reads the boot-time clock, in ns
	last atomic.Pointer[reading]

	direct bool // skip the cache, because on this host the system call is cheaper
}

// reading holds the offsets between the clocks, in ns.
type reading struct {
	wall int64 // wall clock minus monotonic clock
	boot int64 // boot-time clock minus monotonic clock
}

// leastStep is the smallest shift between the wall clock and the monotonic clock that invalidates the cached offset, in
// ns. It is far below any lease, but above the usual delay between reading two clocks.
const leastStep = int64(time.Millisecond)

// New returns a Clock for this host.
func New() *Clock {
	start := time.Now()
	c := &Clock{
		now: func() (wall, mono int64) {
			t := time.Now()
			return t.UnixNano(), int64(t.Sub(start))
		},
		boot: bootTime,
	}
	c.choose()
	return c
}

// choose picks the cheaper way to read the time. Some clock sources (Xen's, HPET, that of User-mode Linux)
// cannot be read from user space. There the wall and the monotonic clock cost a system call each, and the
// boot-time clock only one.
func (c *Clock) choose() {
	cached := int64(math.MaxInt64)
	direct := int64(math.MaxInt64)
	for range 8 { // take the fastest of several tries, because a try may be preempted
		_, t0 := c.now()
		_, t1 := c.now()
		c.boot()
		_, t2 := c.now()
		cached = min(cached, t1-t0)
		direct = min(direct, t2-t1)
	}
	c.direct = direct-cached < cached
}

// bootTime reads CLOCK_BOOTTIME with a system call, and returns it in ns.
func bootTime() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic(fmt.Sprintf("blockrepl: bug: read the boot-time clock: %v", err))
	}
	return ts.Nano()
}

// Now is the time since boot. Safe for concurrent use.
func (c *Clock) Now() replica.Time {
	if c.direct {
		return replica.Time(c.boot())
	}
	wall, mono := c.now()
	r := c.last.Load()
	if r != nil && abs(wall-mono-r.wall) < leastStep {
		return replica.Time(mono + r.boot)
	}
	boot := c.boot()
	// Cache the offset only if this thread was not preempted meanwhile, or a later refresh could move the
	// time backwards.
	if _, after := c.now(); after-mono < leastStep/8 {
		c.last.Store(&reading{wall: wall - mono, boot: boot - mono})
	}
	return replica.Time(boot)
}

func abs(n int64) int64 { return max(n, -n) }

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

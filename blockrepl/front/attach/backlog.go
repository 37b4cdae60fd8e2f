package attach

import "time"

// A volume with rate limits answers steadily, but its last request waits for the whole queue. In the mode in which the
// kernel closes the connection of an overdue request (silence.go), that would happen again and again. So this file
// raises the kernel's timeout to fit the time that requests spend in the queue.

const (
	// backlogSpan is the shortest time over which the rate of replies is measured.
	backlogSpan = time.Second
	// backlogKept is how long a raised timeout stays after the queue has shrunk, so that it is still in place for the
	// next burst.
	backlogKept = 10 * time.Minute
	// backlogMax bounds the raised timeout, because a failover may take as long as that timeout.
	backlogMax = 10 * time.Minute
)

// backlog computes, from the device's request counters, a timeout that is long enough for its queue of requests. It has
// no clock and no I/O. The zero value is ready.
type backlog struct {
	timeout time.Duration // the raised timeout; 0 unless the queue needs a longer one than usual
	needed  time.Time     // when the queue last needed about the raised timeout

	since time.Time     // start of the current span of measurement; zero while no request is in flight
	done  int64         // completed requests at the start of the span
	last  time.Duration // how long a request waited in the queue, as estimated in the previous span
}

// observe updates the timeout from the numbers of completed (done) and in-flight (open) requests, and reports whether it
// has changed. It raises the timeout only after two slow spans in a row, because a single one may be a pause of the
// server.
func (b *backlog) observe(now time.Time, done, open int64, usual time.Duration) (changed bool) {
	was := b.timeout
	switch span := now.Sub(b.since); {
	case open == 0:
		b.since = time.Time{}
		b.last = 0
	case b.since.IsZero():
		b.since = now
		b.done = done
	case span >= backlogSpan && done > b.done:
		queue := span * time.Duration(open) / time.Duration(done-b.done)
		steady := min(queue, b.last)
		if steady*3/2 > max(usual, b.timeout) {
			b.timeout = min(wholeSeconds(2*steady), backlogMax)
		}
		if 4*steady > b.timeout {
			b.needed = now
		}
		b.since = now
		b.done = done
		b.last = queue
	}
	if now.Sub(b.needed) >= backlogKept {
		b.timeout = 0
	}
	return b.timeout != was
}

// followBacklog adjusts the kernel's timeout to the device's queue of requests. It does nothing in resend-only mode,
// where the timeout closes no connection.
func (a *attachment) followBacklog(now time.Time, done, open int64) {
	usual := a.usualConfig().timeout
	if usual == 0 || !a.backlog.observe(now, done, open, usual) || a.checkOwned() != nil {
		return
	}
	c := a.config()
	if a.kernel.setTimes(c) == nil { // after an error, the next reconnect sets the timeout
		a.logf("the kernel's timeout of %s is %v, to fit the time that its requests queue", a.device.path, c.timeout)
	}
}

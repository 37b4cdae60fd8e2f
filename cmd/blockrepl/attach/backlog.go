package attach

import "time"

// A volume with limits answers steadily, but its last request waits for the whole queue. Where the kernel's timer
// closes connections (silence.go), it would do so again and again, so its timeout follows the queue.

const (
	// backlogSpan is the shortest time over which the rate of replies is measured.
	backlogSpan = time.Second
	// backlogKept is how long a longer timeout outlasts its cause, so that the next burst finds it in place.
	backlogKept = 10 * time.Minute
	// backlogMax bounds the timeout, which is also the time that a failover may take.
	backlogMax = 10 * time.Minute
)

// backlog derives a timeout from the device's counters. It has no clock and no I/O. The zero value is ready.
type backlog struct {
	timeout time.Duration // 0 unless the queue needs a longer one than usual
	needed  time.Time     // when the queue last needed about that much

	since time.Time     // start of the span; zero while no request is in flight
	done  int64         // completed requests at that time
	last  time.Duration // the time of the queue in the previous span
}

// look takes the numbers of completed and in-flight requests. It reports whether the timeout has changed. Two slow
// spans must follow each other, because a single one may be a pause of the server.
func (b *backlog) look(now time.Time, done, open int64, usual time.Duration) (changed bool) {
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

// followBacklog adjusts the kernel's timeout, if that closes connections.
func (a *attachment) followBacklog(now time.Time, done, open int64) {
	usual := a.usualConfig().timeout
	if usual == 0 || !a.backlog.look(now, done, open, usual) || a.checkOwned() != nil {
		return
	}
	c := a.config()
	if a.kernel.setTimes(c) == nil { // otherwise the next connection sets it
		a.logf("the kernel's timeout of %s is %v, to fit the time that its requests queue", a.device.path, c.timeout)
	}
}

package fair

import (
	"slices"
	"time"
)

// Neighbours describes the other work on a server, as one volume sees it.
type Neighbours struct {
	Writes uint32 // of quiet volumes, per second; 0: no volume is quiet
	Busy   uint32 // the number of other busy loads
	// Own marks a report of background work beside no quiet volume but its own. A member that logs the volume's
	// writes sees those by itself. It must not hear the report, or the volume's next burst would rest for nobody.
	Own bool

	busyAt time.Duration // when one of those was last seen on this server
}

// with returns the stricter of two descriptions.
func (n Neighbours) with(o Neighbours) Neighbours {
	return Neighbours{Writes: max(n.Writes, o.Writes), Busy: max(n.Busy, o.Busy), busyAt: max(n.busyAt, o.busyAt)}
}

// load is the recent past of one volume's clients, or of its background work.
type load struct {
	quiet     tally
	busyUntil time.Duration
}

// crowd is the recent past of all loads of a server.
type crowd struct {
	quiet   tally // Invariant: the sum of the loads' tallies
	quietAt time.Duration
	busy    []*load
}

// tally counts batches of writes in the current period and the one before.
type tally struct {
	period      int64
	now, before int64
}

// at returns the tally as it stands at a later time.
func (t tally) at(now time.Duration) tally {
	switch p := int64(now / period); {
	case p <= t.period:
		return t
	case p == t.period+1:
		return tally{p, 0, t.now}
	default:
		return tally{period: p}
	}
}

// saw notes that l has started work and has inFlight under way. It reports whether l is busy.
func (c *crowd) saw(now time.Duration, l *load, inFlight int64) (busy bool) {
	c.quiet, l.quiet = c.quiet.at(now), l.quiet.at(now)
	if inFlight <= quietMax {
		if now < l.busyUntil {
			return true
		}
		c.quiet.now++
		l.quiet.now++
		c.quietAt = now
		return false
	}
	// Every burst begins like a quiet write. If that counted, two busy volumes would rest for each other.
	c.quiet.now -= l.quiet.now
	c.quiet.before -= l.quiet.before
	l.quiet.now, l.quiet.before = 0, 0
	if now >= l.busyUntil {
		c.busy = append(slices.DeleteFunc(c.busy, func(o *load) bool { return now >= o.busyUntil }), l)
	}
	l.busyUntil = now + busyFor
	return true
}

// beside describes all loads but l.
func (c *crowd) beside(now time.Duration, l *load) (n Neighbours) {
	all, own := c.quiet.at(now), l.quiet.at(now)
	if writes := all.now + all.before - own.now - own.before; writes > 0 {
		n.Writes = 1
		if now-c.quietAt < pausedAfter {
			n.Writes = uint32(max(1, time.Duration(writes)*time.Second/(period+now%period)))
		}
	}
	for _, o := range c.busy {
		if o != l && now < o.busyUntil {
			n.Busy++
			n.busyAt = max(n.busyAt, o.busyUntil-busyFor)
		}
	}
	return n
}

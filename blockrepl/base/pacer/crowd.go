package pacer

import (
	"math/bits"
	"slices"
	"time"
)

// Neighbours describes the other work on a server, as one load sees it.
type Neighbours struct {
	Writes uint32 // of quiet volumes, per second; 0: no volume is quiet
	Busy   uint32 // the number of other busy loads, except for copiers below a copier's rank
	// Own marks a report of a copier beside no quiet volume but its own. A member that logs the volume's
	// writes sees those by itself. It must not hear the report, or the volume's next burst would rest for nobody.
	Own bool

	busyAt time.Duration // when a busy load was last seen on this server

	// The rest is for copiers, and concerns this server only.
	batches, reads uint32 // of all clients, per second
	outranked      bool   // a copier of a higher rank is at work
	equals         int    // the other copiers of the same rank
	ranksBelow     int    // the lower ranks that are at work

	pauseUntil time.Duration // the end of this copier's own rest
}

// load is the recent past of one volume's clients, or of one copier.
type load struct {
	rank       Rank
	quiet      tally
	seenAt     time.Duration
	busyUntil  time.Duration
	pauseUntil time.Duration // all stages of a copier rest together, or its clients would always meet one of them
	listed     bool          // Invariant: set exactly if it is in crowd.busy
}

// crowd is the recent past of all loads of a server. It is the server's one measure of how busy it is.
type crowd struct {
	quiet   tally // Invariant: the sum of the loads' tallies
	quietAt time.Duration
	busy    []*load

	batches tally // of clients' writes, quiet or not
	reads   tally
	readsAt time.Duration // the last call of read
}

// tally counts events in the current period and the one before.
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

// perSecond returns the rate of a tally that stands at now. It is 0 only if the tally is empty.
func (t tally) perSecond(now time.Duration) uint32 {
	n := t.now + t.before
	if n <= 0 {
		return 0
	}
	return uint32(max(1, time.Duration(n)*time.Second/(period+now%period)))
}

// read counts the reads since its last call. If that was long ago, it takes them to be evenly spread.
func (c *crowd) read(now time.Duration, n int64) {
	if since := now - c.readsAt; since > period {
		n = int64(float64(n) * float64(period) / float64(since))
	}
	c.reads = c.reads.at(now)
	c.readsAt = now
	c.reads.now += n
}

// logged is saw for a batch of clients' writes.
func (c *crowd) logged(now time.Duration, l *load, inFlight int64) (busy bool) {
	c.batches = c.batches.at(now)
	c.batches.now++
	return c.saw(now, l, inFlight)
}

// saw notes that the clients l have started work and have inFlight under way. It reports whether they are busy.
func (c *crowd) saw(now time.Duration, l *load, inFlight int64) (busy bool) {
	c.quiet = c.quiet.at(now)
	l.quiet = l.quiet.at(now)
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
	l.quiet.now = 0
	l.quiet.before = 0
	c.works(now, l, 0)
	return true
}

// works notes that l is busy, and will be again after that rest.
func (c *crowd) works(now time.Duration, l *load, pause time.Duration) {
	l.seenAt = now
	l.busyUntil = max(l.busyUntil, now+pause+busyFor)
	if pause >= pauseMin {
		l.pauseUntil = max(l.pauseUntil, now+pause)
	}
	if l.listed {
		return
	}
	c.busy = slices.DeleteFunc(c.busy, func(o *load) bool {
		o.listed = now < o.busyUntil
		return !o.listed
	})
	c.busy = append(c.busy, l)
	l.listed = true
}

// beside describes all loads but l.
func (c *crowd) beside(now time.Duration, l *load) (n Neighbours) {
	all := c.quiet.at(now)
	own := l.quiet.at(now)
	n.Writes = tally{now: all.now - own.now, before: all.before - own.before}.perSecond(now)
	if now-c.quietAt >= pausedAfter {
		n.Writes = min(n.Writes, 1)
	}
	n.batches = c.batches.at(now).perSecond(now)
	n.reads = c.reads.at(now).perSecond(now)
	var below uint8 // a bit for each rank
	for _, o := range c.busy {
		switch {
		case o == l || now >= o.busyUntil:
			continue
		case o.rank == 0 || l.rank == 0:
		case o.rank < l.rank:
			below |= 1 << o.rank
			continue
		case o.rank == l.rank:
			n.equals++
		default:
			n.outranked = true
		}
		n.Busy++
		n.busyAt = max(n.busyAt, o.seenAt)
	}
	n.ranksBelow = bits.OnesCount8(below)
	n.pauseUntil = l.pauseUntil
	return n
}

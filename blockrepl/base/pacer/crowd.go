package pacer

import (
	"math/bits"
	"slices"
	"time"
)

// Neighbours describes the other work on a server, from the view of one load: one volume's clients, or one copier
// (background copy).
type Neighbours struct {
	Writes uint32 // writes per second of quiet (lightly loaded) volumes; 0 if there are none
	Busy   uint32 // the number of other busy loads; a copier does not count copiers of lower rank
	// Own is set in a report to peers if the only quiet volume is the volume on which the reported copier works. A
	// server that journals that volume's writes sees them by itself, and must ignore the report. Otherwise the volume's
	// next burst of writes would pause for a quiet neighbour that does not exist.
	Own bool

	busyAt time.Duration // when a busy load was last seen on this server

	// The remaining fields are used only by copiers, and describe only this server.
	batches, reads uint32 // write batches and reads per second, of all clients
	outranked      bool   // a copier of a higher rank is at work
	equals         int    // the other copiers of the same rank
	ranksBelow     int    // how many lower ranks have a copier at work

	pauseUntil  time.Duration // when the pause of the copier that asks ends
	demand      float64       // the clients' requests per second in that copier's pauses
	knowsDemand bool          // the copier has paused, so demand is valid
}

// load is the recent activity of one volume's clients, or of one copier.
type load struct {
	rank       Rank
	quiet      tally
	seenAt     time.Duration
	busyUntil  time.Duration
	pauseUntil time.Duration // shared by all stages of a copier, so that they pause together and clients get the server alone
	listed     bool          // Invariant: set exactly if this load is in crowd.busy
	demand     demand        // used only for a copier
}

// crowd is the recent activity of all clients and copiers of a server. It is the server's only measure of how busy it
// is.
type crowd struct {
	quiet   tally // writes of quiet volumes. Invariant: the sum of load.quiet over all loads
	quietAt time.Duration
	busy    []*load

	batches tally // journal batches of clients' writes, from quiet and busy volumes
	reads   tally
	readsAt time.Duration // the last call of read

	requests int64 // all batches and reads so far
}

// tally counts events in the current period and the one before.
type tally struct {
	period      int64
	now, before int64
}

// at returns the tally advanced to the time now, without the counts of periods that have become too old.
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

// perSecond returns the events per second. The tally must already be advanced to now. The result is 0 only if the tally
// is empty.
func (t tally) perSecond(now time.Duration) uint32 {
	n := t.now + t.before
	if n <= 0 {
		return 0
	}
	return uint32(max(1, time.Duration(n)*time.Second/(period+now%period)))
}

// read adds the n client reads that have happened since its last call. If that call was more than a period ago, it
// assumes that the reads were evenly spread, and adds only one period's share.
func (c *crowd) read(now time.Duration, n int64) {
	c.requests += n
	if since := now - c.readsAt; since > period {
		n = int64(float64(n) * float64(period) / float64(since))
	}
	c.reads = c.reads.at(now)
	c.readsAt = now
	c.reads.now += n
}

// logged counts a batch of clients' writes that goes to the journal. It reports whether their volume counts as busy,
// because it has, or lately had, more than quietMax in flight.
func (c *crowd) logged(now time.Duration, l *load, inFlight int64) (busy bool) {
	c.batches = c.batches.at(now)
	c.batches.now++
	c.requests++
	return c.recordWrite(now, l, inFlight)
}

// recordWrite notes that the clients of the load l have started a write, and have work of cost inFlight under way. It reports
// whether their volume counts as busy; otherwise it counts the write as quiet.
func (c *crowd) recordWrite(now time.Duration, l *load, inFlight int64) (busy bool) {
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
	// The volume is busy, so take back its recent quiet writes. Every burst begins like a quiet write, and if those
	// counted, two busy volumes would pause for each other.
	c.quiet.now -= l.quiet.now
	c.quiet.before -= l.quiet.before
	l.quiet.now = 0
	l.quiet.before = 0
	c.markBusy(now, l, 0)
	return true
}

// markBusy marks l as busy now, and until busyFor after the given pause.
func (c *crowd) markBusy(now time.Duration, l *load, pause time.Duration) {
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

// beside sums up the recent activity of all the server's loads except l.
func (c *crowd) beside(now time.Duration, l *load) (n Neighbours) {
	all := c.quiet.at(now)
	own := l.quiet.at(now)
	n.Writes = tally{now: all.now - own.now, before: all.before - own.before}.perSecond(now)
	if now-c.quietAt >= quietIdleAfter {
		n.Writes = min(n.Writes, 1)
	}
	n.batches = c.batches.at(now).perSecond(now)
	n.reads = c.reads.at(now).perSecond(now)
	var below uint8 // a bit for each lower rank that has a copier at work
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
	n.demand, n.knowsDemand = l.demand.perSecond()
	return n
}

package pacer

import "time"

// Rank orders the copiers of a server. The zero Rank is that of clients.
type Rank uint8

// The ranks, from the lowest.
const (
	Scrub    Rank = iota + 1 // and compaction
	Drain                    // and other work that endangers no data by waiting: a verify, a base, an asynchronous copy
	Restore                  // and other work that somebody waits for: a clone, a rollback, the fetch of a snapshot
	Heal                     // a volume lacks a copy
	LastCopy                 // a volume has only one
)

// duty decides when the steps of one copier may start. Time with a step in flight earns a rest, and all other time
// counts as rest. Steps overlap until enough rest is owed, so a copier that owes little keeps its pipeline full.
type duty struct {
	inFlight int64
	owed     time.Duration
	at       time.Duration // the time up to which owed is counted
	window   window
	// settled is set once the window has shrunk. It then stays small until it is learned anew.
	settled bool
}

// limit returns the cost that may be in flight beside n, or 0 for any.
func (d *duty) limit(n Neighbours) int64 {
	switch {
	case n.Writes > 0 || n.reads > 0:
		return d.window.size()
	case n.batches > 0 || n.outranked:
		return d.window.size() * wideWindows
	}
	return 0
}

// admit returns 0 if a step may start, which it then must. Otherwise it returns the time at which to ask again. The
// end of a step is a reason to ask earlier.
func (d *duty) admit(now time.Duration, cost int64, n Neighbours) (again time.Duration) {
	if d.inFlight == 0 {
		d.owed = max(0, d.owed-(now-d.at))
		d.at = now
	}
	limit := d.limit(n)
	switch {
	case limit == 0:
		d.owed = 0
		d.window = window{}
		d.settled = false
	case now < n.pauseUntil:
		return n.pauseUntil
	case d.inFlight == 0 && d.owed >= pauseMin:
		return now + d.owed
	case d.inFlight == 0, now >= d.at+stalledAfter:
	case d.owed >= pauseMin, d.inFlight+cost > limit:
		return d.at + stalledAfter
	}
	return 0
}

// start counts a step as in flight.
func (d *duty) start(now time.Duration, cost int64, n Neighbours) ticket {
	d.inFlight += cost
	k := ticket{cost: cost, began: now}
	if limit := d.limit(n); limit > 0 {
		k.filled = d.inFlight / (limit / d.window.size())
	}
	return k
}

// done ends a step.
func (d *duty) done(now time.Duration, k ticket, n Neighbours) {
	worked := now - d.at
	took := now - k.began
	d.inFlight -= k.cost
	d.at = now
	limit := d.limit(n)
	if limit == 0 || worked >= stalledAfter { // a rest would only prolong the pause of a failover
		return
	}
	// A step far above the limit is slow because of its size, which the window would mistake for a long round trip.
	if goal := stepGoal(n); k.cost < 2*limit || took <= goal/2 {
		d.learn(k.filled, took, goal)
	}
	if k.cost > limit { // it had many reads and writes, and a client waited for only some of them
		took = time.Duration(float64(took) * float64(limit) / float64(k.cost))
	}
	d.owed = min(d.owed+time.Duration(float64(worked)*pauseRatio(took, n)), owedMax)
}

// stepGoal returns how long a step should take: as long as it earns no rest, within bounds.
func stepGoal(n Neighbours) time.Duration {
	free := time.Duration(lightPerStep * float64(time.Second) / max(1, n.requests()))
	return min(max(free, timeSliceGoal), lightGoal)
}

// requests returns those of all clients, per second.
func (n *Neighbours) requests() float64 { return float64(max(n.Writes, n.batches+n.reads)) }

// learn adapts the window to a step.
func (d *duty) learn(filled int64, took, goal time.Duration) {
	was := d.window.doublings
	d.window.learn(filled, took, goal)
	switch {
	case d.window.timeSlices == 0:
		d.settled = false
	case d.window.doublings < was:
		d.settled = true
	case d.settled:
		d.window.doublings = was
	}
}

// pauseRatio returns how long a copier rests for each unit of work, if its steps take that long.
//
// A client's request waits in the same queues as a step, and no longer. Clients that make one request in two steps
// thus lose at most half of their time, and need no rest. A client that loses more makes more requests, and more again
// in each rest. Its rests therefore grow until it has half of its own rate, on any hardware.
func pauseRatio(took time.Duration, n Neighbours) float64 {
	use := min(1, max(0, n.requests()*took.Seconds()-lightPerStep)/(steadyPerStep-lightPerStep))
	equals := float64(1 + n.equals)
	if n.outranked {
		return outrankedParts*equals*(1+use) - 1
	}
	rivals := float64(n.equals)
	if n.Writes > 0 { // otherwise the busy volumes are the clients
		rivals = max(rivals, float64(n.Busy))
	}
	rivals += float64(n.ranksBelow) / outrankedParts
	return min(use*(2*rivals+1), 2*outrankedParts*equals-1)
}

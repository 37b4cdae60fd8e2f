package pacer

import "time"

// Rank is the priority of a copier (background copy); a higher rank gets more of the server's time. The zero Rank
// stands for clients.
type Rank uint8

// The ranks, from the lowest.
const (
	Scrub    Rank = iota + 1 // scrubs and compaction
	Drain                    // drains, and other work whose delay endangers no data: a verify, a full backup, an asynchronous copy
	Restore                  // restores, and other work that a user waits for: a clone, a rollback, a snapshot transfer
	Heal                     // rebuilding a copy that a volume lacks
	LastCopy                 // rebuilding for a volume that has only one copy left
)

// duty controls the duty cycle of one copier: it decides when the copier's steps may start. Time with a step in flight
// adds to the pause that the copier owes, and all other time pays that debt off. Steps may overlap until the debt
// reaches pauseMin, so a copier that owes little keeps its pipeline full.
type duty struct {
	inFlight int64
	owed     time.Duration
	at       time.Duration // when owed was last updated
	window   window
	// settled is set once the window has shrunk. The window then does not grow again until it is reset and learned
	// anew.
	settled bool
}

// limit returns how much work the copier may have in flight, given the server's other work n. 0 means no limit.
func (d *duty) limit(n Neighbours) int64 {
	switch {
	case n.Writes > 0 || n.reads > 0:
		return d.window.size()
	case n.batches > 0 || n.outranked:
		return d.window.size() * wideWindows
	}
	return 0
}

// admit returns 0 if a step of the copier may start now; the caller must then start it. Otherwise admit returns the
// time at which to ask again. The caller should also ask again when a step ends.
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

// done ends the step of ticket k. It adapts the window, and adds to the pause that the copier owes.
func (d *duty) done(now time.Duration, k ticket, n Neighbours) {
	worked := now - d.at
	took := now - k.began
	d.inFlight -= k.cost
	d.at = now
	limit := d.limit(n)
	if limit == 0 || worked >= stalledAfter { // no pause is owed without a limit, or after a stall: it would only prolong a failover
		return
	}
	// Do not learn from a slow step that is far above the limit. Its size made it slow, but the window would mistake
	// that for a long round trip.
	if goal := stepGoal(n); k.cost < 2*limit || took <= goal/2 {
		d.learn(k.filled, took, goal)
	}
	if k.cost > limit { // scale an oversized step down, because a client waited for only some of its I/O
		took = time.Duration(float64(took) * float64(limit) / float64(k.cost))
	}
	d.owed = min(d.owed+time.Duration(float64(worked)*pauseRatio(took, n)), owedMax)
}

// stepGoal returns how long a copier's step should take: the longest duration that owes no pause at the clients'
// request rate, bounded by timeSliceGoal and lightGoal.
func stepGoal(n Neighbours) time.Duration {
	free := time.Duration(lightPerStep * float64(time.Second) / max(1, n.requests()))
	return min(max(free, timeSliceGoal), lightGoal)
}

// requests returns the requests per second of all clients.
func (n *Neighbours) requests() float64 { return float64(max(n.Writes, n.batches+n.reads)) }

// learn adapts the copier's window to the duration of a finished step. Once the window has shrunk, learn keeps it from
// growing until it is reset.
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

// pauseRatio returns how long a copier must pause per unit of working time, if each of its steps lasts for took.
func pauseRatio(took time.Duration, n Neighbours) float64 {
	use := clientsNeed(took, n)
	equals := float64(1 + n.equals)
	if n.outranked {
		return outrankedParts*equals*(1+use) - 1
	}
	rivals := float64(n.equals)
	if n.Writes > 0 { // without quiet volumes, the busy ones are the clients to protect, not rivals
		rivals = max(rivals, float64(n.Busy))
	}
	rivals += float64(n.ranksBelow) / outrankedParts
	return min(use*(2*rivals+1), 2*outrankedParts*equals-1)
}

// clientsNeed returns how much the clients need a copier's pauses, from 0 (not at all) to 1 (half of the time).
//
// A client's request waits in the same queues as a step, so it waits no longer than a step takes. Clients that make one
// request per two steps thus lose at most half of their time, and need no pause. A client that loses more makes more
// requests per step, and still more during each pause. The pauses therefore grow until the client reaches half of its
// undisturbed rate, on any hardware.
//
// That is the worst case. On slow servers a light client also makes several requests per step, although it gets all that
// it demands. Once the copier has paused, it therefore counts only the requests that the clients lose. It still pauses
// a little, because that lets them catch up, and shows when they begin to demand more.
func clientsNeed(took time.Duration, n Neighbours) float64 {
	need := func(perSecond float64) float64 {
		return min(1, max(0, perSecond*took.Seconds()-lightPerStep)/(steadyPerStep-lightPerStep))
	}
	worst := need(n.requests())
	if !n.knowsDemand || n.Busy > 0 { // the pauses do not show the demand if another busy load fills them
		return worst
	}
	seen := float64(n.batches + n.reads)
	lost := max(0, n.demand-seen)
	reported := n.requests() - seen // only a peer sees these writes, so their demand is unknown
	return min(worst, max(need(lost+reported), n.requests()*took.Seconds()/busyPerStep))
}

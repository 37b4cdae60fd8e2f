package detour

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the senders of a master's links, each with its next frame. Does: the first sender to reach a record
// decides whether it takes a detour, and the others follow that plan. Goes to: the same sender, as a message.

// Link describes the master's link to a slave that is in sync, and that may be a relay or a target.
type Link struct {
	Peer record.ServerID
	Wait time.Duration // the longest that bytes have lately waited for the link
	Rate int64         // bytes a second at that time
}

// Frame is what a link would send without detours.
type Frame struct {
	To       record.ServerID
	Append   *wire.Append // has at least one record; the Router changes nothing in it
	End      record.Seq   // the last record that is ready to be sent
	Fleeting bool         // the records are freed after this frame, so no other link can send them
}

// Router decides how one volume's records reach its slaves. Routers that share Relays must not be used concurrently.
type Router struct {
	PatienceMax time.Duration // the longest that a target may wait for a relay
	Relays      *Relays

	epoch    record.Epoch
	frontier record.Seq // the last record that any link has sent
	plans    []*plan    // Invariant: ascending, and without overlap
	wasLone  bool       // the last frame beyond the frontier was the only write in flight
}

// Relays says how the slaves have done as relays. The Routers of a server share it, because a relay that is too slow for one
// volume is so for all, and each miss sends records twice. The zero value is ready to use.
type Relays struct {
	level int64 // what the last relay had passed on before its turn; a relay that was left out continues from there
	byID  map[record.ServerID]*reputation
}

// plan is the detour of one frame.
type plan struct {
	first   record.Seq
	last    record.Pos
	records []*record.Record // held, until the relay's link takes them
	legs    []leg            // the relay, and then the targets
	wait    time.Duration
	within  time.Duration
}

// leg is one slave's part in a plan.
type leg struct {
	peer   record.ServerID
	sent   bool // its link has sent the PassOn or the Detour; if it comes here again, it sends the records directly
	missed bool
}

// reputation says how a slave has done as a relay.
type reputation struct {
	passed    int64 // bytes, which decide whose turn it is
	served    int   // frames since the last miss
	pause     time.Duration
	shunUntil time.Duration
}

// Route returns the message to send in place of f, and the number of the last record that it stands for. The caller
// passes the message to Release once it is written. Route may overwrite links.
func (r *Router) Route(now time.Duration, f Frame, links []Link) (wire.Message, record.Seq) {
	a := f.Append
	first, last := span(a.Records)
	isOwn := func(l Link) bool { return l.Peer == f.To }
	if a.Epoch.Less(r.epoch) || !slices.ContainsFunc(links, isOwn) {
		return a, last
	}
	if a.Epoch != r.epoch {
		*r = Router{PatienceMax: r.PatienceMax, Relays: r.Relays, epoch: a.Epoch}
	}
	r.dropCommitted(a.Commit)
	links = slices.DeleteFunc(links, func(l Link) bool { return l.Wait < WaitLeast })
	// If only one link has a queue, then that slave's path is the limit, and not the master's link.
	limited := len(links) > 1 && slices.ContainsFunc(links, isOwn)
	if first > r.frontier {
		if lone := r.isLone(f); limited && !lone && !f.Fleeting {
			r.addPlan(now, a.Records, links)
		}
	} else if limited {
		last = min(last, r.frontier) // so that the next frame can take a detour
	}
	m, last := r.follow(f, last)
	r.frontier = max(r.frontier, last)
	return m, last
}

// isLone reports whether f and the frame before it were each the only write in flight. One such frame proves little,
// because every burst begins with one.
func (r *Router) isLone(f Frame) bool {
	was := r.wasLone
	r.wasLone = f.End == f.Append.Commit+1
	return was && r.wasLone
}

// addPlan plans a detour for the first records of recs, if some slave can be the relay.
func (r *Router) addPlan(now time.Duration, recs []*record.Record, links []Link) {
	relay, ok := r.nextRelay(now, links)
	if !ok || len(r.plans) >= plansMax {
		return
	}
	recs = piece(recs, relay.Rate)
	reputation := r.reputationOf(relay.Peer)
	r.Relays.level = max(r.Relays.level, reputation.passed)
	reputation.passed = r.Relays.level + bytesOf(recs) // even if the relay is too slow for recs, or it would keep the turn
	takes := Takes(bytesOf(recs)*int64(len(links)), relay.Rate)
	if takes > r.PatienceMax {
		return
	}
	p := &plan{first: recs[0].Seq, last: recs[len(recs)-1].Pos(), records: slices.Clone(recs), legs: []leg{{peer: relay.Peer}}}
	for _, l := range links {
		p.wait = max(p.wait, l.Wait)
		if l.Peer != relay.Peer {
			p.legs = append(p.legs, leg{peer: l.Peer})
		}
	}
	for _, rec := range p.records {
		rec.Hold()
	}
	p.within = min(patienceLeast+patienceTimes*(p.wait+takes), r.PatienceMax)
	r.plans = append(r.plans, p)
}

// nextRelay returns the slave that has passed on the fewest bytes, among those that are not shunned.
func (r *Router) nextRelay(now time.Duration, links []Link) (relay Link, ok bool) {
	var fewest int64
	for _, l := range links {
		if p := r.reputationOf(l.Peer); now >= p.shunUntil && (!ok || p.passed <= fewest) {
			relay, fewest, ok = l, p.passed, true
		}
	}
	return relay, ok
}

// piece returns the first records of recs that a link of that rate sends in pieceTime, and at least one.
func piece(recs []*record.Record, rate int64) []*record.Record {
	var bytes int64
	for i, rec := range recs {
		bytes += int64(len(rec.Raw))
		if i > 0 && Takes(bytes, rate) > pieceTime {
			return recs[:i]
		}
	}
	return recs
}

// follow returns f's part in the plan that begins with its first record. Without such a plan it returns f's records up
// to last, or up to the next plan in which its slave has a part.
func (r *Router) follow(f Frame, last record.Seq) (wire.Message, record.Seq) {
	a := f.Append
	first := a.Records[0].Seq
	for _, p := range r.plansFrom(first) {
		if p.first > last {
			break
		}
		l := p.legOf(f.To)
		if l == nil || l.sent || l.missed {
			continue
		}
		if p.first == first {
			l.sent = true
			return p.message(f.To, a), p.last.Seq
		}
		last = p.first - 1
	}
	if n := int(last-first) + 1; n < len(a.Records) {
		a = &wire.Append{Epoch: a.Epoch, Commit: a.Commit, Floor: a.Floor, Records: a.Records[:n]}
	}
	return a, last
}

// message returns what the master sends to one of the plan's slaves, with the commit number and the floor of a.
func (p *plan) message(to record.ServerID, a *wire.Append) wire.Message {
	if to != p.relay() {
		return &wire.Detour{Epoch: a.Epoch, Commit: a.Commit, Floor: a.Floor, Via: p.relay(), First: p.first, Last: p.last, Within: int64(p.within)}
	}
	m := &wire.PassOn{Wait: int64(p.wait), Append: wire.Append{Epoch: a.Epoch, Commit: a.Commit, Floor: a.Floor, Records: p.records}}
	p.records = nil
	for _, l := range p.legs[1:] {
		if !l.missed {
			m.To = append(m.To, l.peer)
		}
	}
	return m
}

// Targets returns the slaves that have been told to await records through the relay, of those from next on.
func (r *Router) Targets(relay record.ServerID, next record.Seq) (targets []record.ServerID) {
	for _, p := range r.plansFrom(next) {
		for _, l := range p.legs[1:] {
			if p.relay() == relay && l.sent && !l.missed && !slices.Contains(targets, l.peer) {
				targets = append(targets, l.peer)
			}
		}
	}
	return targets
}

// Missed handles a slave's report that a detour has failed. If it returns true, the caller makes the link to m.To go
// back to record m.First. That link then sends directly all that has been planned so far.
func (r *Router) Missed(now time.Duration, from record.ServerID, m *wire.Missed) bool {
	plans := r.plansFrom(m.First)
	if m.Epoch != r.epoch || len(plans) == 0 || plans[0].first != m.First {
		return false
	}
	relay := plans[0].relay()
	if l := plans[0].legOf(m.To); l == nil || l.missed || m.To == relay || from != relay && from != m.To {
		return false
	}
	for _, p := range plans {
		if l := p.legOf(m.To); l != nil && p.relay() != m.To {
			l.missed = true
		}
	}
	r.reputationOf(relay).shun(now)
	return true
}

func (p *reputation) shun(now time.Duration) {
	if now < p.shunUntil {
		return // another target of the same frames
	}
	if p.served >= provenAfter {
		p.pause = 0
	}
	p.served = 0
	p.pause = backoff.Between(shunMin, shunMax).Next(p.pause)
	p.shunUntil = now + p.pause
}

// dropCommitted forgets the plans whose records every slave in sync has.
func (r *Router) dropCommitted(commit record.Seq) {
	for len(r.plans) > 0 && r.plans[0].last.Seq <= commit {
		if p := r.plans[0]; !slices.ContainsFunc(p.legs, func(l leg) bool { return l.missed }) {
			r.reputationOf(p.relay()).served++
		}
		r.plans[0] = nil
		r.plans = r.plans[1:]
	}
}

// plansFrom returns the plans that begin with record first or later.
func (r *Router) plansFrom(first record.Seq) []*plan {
	i, _ := slices.BinarySearchFunc(r.plans, first, func(p *plan, s record.Seq) int { return cmp.Compare(p.first, s) })
	return r.plans[i:]
}

func (r *Router) reputationOf(id record.ServerID) *reputation {
	all := r.Relays
	if all.byID == nil {
		all.byID = map[record.ServerID]*reputation{}
	}
	if all.byID[id] == nil {
		all.byID[id] = new(reputation)
	}
	return all.byID[id]
}

func (p *plan) relay() record.ServerID { return p.legs[0].peer }

// legOf returns a slave's part in the plan, or nil.
func (p *plan) legOf(id record.ServerID) *leg {
	for i := range p.legs {
		if p.legs[i].peer == id {
			return &p.legs[i]
		}
	}
	return nil
}

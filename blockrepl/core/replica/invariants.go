package replica

import (
	"fmt"
	"slices"
)

// The invariants are stated on the fields, and hold between Steps. The simulators and the scripts assert them
// after every Step, so a fault shows at the event that caused it. A server never does.
//
// Queues can be thousands of entries long, so only their ends are checked. Entries join them at the end.

// CheckInvariants returns the first invariant that r violates, or nil. It changes nothing. Call it between Steps.
func (r *Replica) CheckInvariants() error {
	var c checker
	r.checkNumbers(&c)
	r.checkTimes(&c)
	r.checkSaved(&c)
	r.checkChanges(&c)
	r.checkResync(&c)
	r.checkRole(&c)
	for i, p := range r.peers {
		c.that(p.id != r.cfg.Self && (i == 0 || r.peers[i-1].id.Compare(p.id) < 0), "the peers are other servers, ascending by ID")
		r.checkPeer(&c, p)
	}
	for i, s := range r.nonMembers {
		c.that(!slices.ContainsFunc(r.nonMembers[:i], func(o nonMember) bool { return o.Peer == s.Peer }), "no server is a stranger twice")
	}
	if c.broken == "" {
		return nil
	}
	return fmt.Errorf("broken invariant: %s (%v of epoch %v; first %d, checkpoint %d, applied %d, commit %d, durable %d, last %d)",
		c.broken, r.role(), r.epoch(), r.first, r.hard.Checkpoint, r.applied, r.commit, r.durable, r.last.Seq)
}

// checker remembers the first invariant that does not hold.
type checker struct{ broken string }

func (c *checker) that(holds bool, invariant string) {
	if !holds && c.broken == "" {
		c.broken = invariant
	}
}

// include records the result of another package's invariant check: the broken invariant, or "" if all hold.
func (c *checker) include(broken string) { c.that(broken == "", broken) }

func (r *Replica) checkNumbers(c *checker) {
	c.that(1 <= r.first && r.first <= r.last.Seq+1, "1 <= first <= last+1")
	c.that(r.durable <= r.last.Seq, "durable <= last")
	c.that(r.hard.Checkpoint <= r.applied && r.applied <= r.applyTo && r.applyTo <= r.commit, "checkpoint <= applied <= applyTo <= commit")
	if r.master != nil || r.slave.joined && r.distrustReason == "" {
		c.that(r.first <= r.hard.Checkpoint+1, "the journal keeps every record above the checkpoint")
		c.that(r.applyTo <= max(r.durable, r.first-1), "only durable records are applied")
	}
	_, known := r.sums.At(r.durable)
	c.that(known, "the sum of the last durable record is known")
	c.that(len(r.batch) == 0, "a Step stores the records that it appends")
	if n := len(r.storing); n > 0 {
		oldest := &r.storing[0]
		newest := &r.storing[n-1]
		c.that(newest.id == r.storeID && newest.id-oldest.id == uint64(n-1), "the Stores in flight are consecutive, and end at storeID")
		c.that(max(oldest.seq, newest.seq) <= r.last.Seq, "a Store in flight ends at or below last")
	}
}

func (r *Replica) checkTimes(c *checker) {
	latest := max(r.startedAt, r.promisedAt, r.syncedAt, r.splitPolledAt, r.steppedAt, r.takeover.ledAt, r.takeover.lastBeat)
	if m := r.master; m != nil {
		latest = max(latest, m.since, m.proposedAt, m.beatAt, m.freeze.since)
	}
	for _, p := range r.peers {
		latest = max(latest, p.lastHeard, p.since, p.promisedAt, p.progressAt, p.statusAt, p.declinedAt, p.failedMatch.failedAt)
	}
	c.that(latest <= r.now, "no past event is later than now")
}

func (r *Replica) checkSaved(c *checker) {
	h := &r.hard
	c.include(h.State.BrokenInvariant())
	c.that(!h.State.Epoch.Less(h.Following) && !h.Promised.Less(h.State.Epoch), "Following <= State.Epoch <= Promised")
	c.that(!h.Promised.Less(r.stable.Promised) && !newer(&r.stable.State, &h.State), "neither the promise nor the roster goes back")
	c.that(!h.Promised.Less(h.Vow), "Vow <= Promised")
	if n := len(h.Epochs); n > 1 {
		c.that(h.Epochs[n-2].Epoch.Less(h.Epochs[n-1].Epoch), "the epochs ascend")
	}
	c.that(!r.quiescence.quiescent || r.idle(), "only an idle volume rests")
	c.that(r.lease.granting <= r.stable.Lease, "no lease is longer than a restart would wait")
	c.that(!r.imageMismatch || r.distrustReason != "", "a server with the wrong image is distrusted")
}

func (r *Replica) checkChanges(c *checker) {
	if n := len(r.numbered); n > 0 {
		newest := r.numbered[n-1]
		c.that(r.applied < r.numbered[0].seq && newest.seq <= r.last.Seq, "a numbered change is in the journal, and not yet applied")
		c.that(n == 1 || r.numbered[n-2].seq < newest.seq, "the numbered changes ascend")
		c.that(r.underWay[keyOf(newest.Rec)] == newest, "a numbered change is in sent")
	}
	if n := len(r.pending); n > 0 {
		op := r.pending[n-1]
		c.that(op.seq == 0, "a pending change has no number")
		c.that(op.link <= r.slave.link, "no change was forwarded on a future link")
		c.that(op.Rec.Origin == r.cfg.Self || r.master != nil || r.failure != "", "only a master holds the changes of other servers")
	}
	c.that(len(r.slave.outbox) == 0, "a Step sends the changes that it forwards")
	c.that(len(r.rejectedClients) <= rejectedClientsMax, "the rejected clients are bounded")
	for i, a := range r.attachments {
		twin := func(b *attachment) bool {
			return !b.ended && b.identity == a.identity && b.token == a.token && b.route == a.route
		}
		c.that(a.ended || !slices.ContainsFunc(r.attachments[:i], twin), "an identity, token and route have one live attachment")
		c.that(len(a.conns) > 0, "an attachment has a connection")
		c.that(a.gen == 0 || !a.attaching && len(a.pending) == 0, "nothing waits for a generation that is known")
		c.that(a.gen == 0 || a.ended || r.clientMaps.Numbered.Live(a.gen), "an attachment ends with its generation")
	}
}

func (r *Replica) checkResync(c *checker) {
	m := r.hard.Resync
	if m == nil {
		c.that(!r.resync.running && !r.resync.ending, "a resync runs only while Hard.Resync is set")
		return
	}
	c.that(m.Base <= m.High && (m.Target == 0 || m.Target == m.High), "Base <= High, and Target is 0 or High")
	c.that(!r.resync.running || m.Target == 0 && r.slave.joined, "only a joined slave copies, until the target is known")
	c.that(!r.resync.ending || m.Target != 0 && r.applied >= m.Target, "a resync ends only after its target is applied")
	c.that(!r.resync.saving, "the end of a resync is saved only after Hard.Resync is cleared")
}

func (r *Replica) checkRole(c *checker) {
	c.that(r.master == nil || r.candidate == nil, "a master is not a candidate")
	c.that(r.poll.open || !r.poll.handoverAsked && len(r.poll.awaited) == 0, "a closed survey waits for nothing")
	c.that(r.stopID == 0 || !r.successor.IsZero() && r.successor != r.cfg.Self, "a Stop that hands over has a successor")
	switch {
	case r.failure != "":
		c.that(r.master == nil && r.candidate == nil, "a failed server is neither master nor candidate")
	case r.master != nil:
		r.checkMaster(c)
	case r.candidate != nil:
		r.checkCandidate(c)
	case r.slave.joined:
		r.checkSlave(c)
	}
}

func (r *Replica) checkMaster(c *checker) {
	m := r.master
	e := r.epoch()
	c.include(m.lead.BrokenInvariant())
	newest := m.lead.Newest()
	c.that(!r.slave.joined, "only a slave is joined")
	c.that(e.Server == r.cfg.Self && r.acceptsEpoch(e), "a master leads its own epoch, and has promised no newer one")
	c.that(newest.Compare(&r.hard.State.Roster) == 0, "a master has accepted its newest roster")
	c.that(m.state.Epoch == e && m.state.Number <= newest.Number, "the roster in force is one of this epoch's")
	c.that(r.hard.Resync == nil && r.distrustReason == "", "a master is trusted, and is not being resynced")
	c.that(m.start <= r.last.Seq && r.commit <= r.last.Seq, "a master holds its epoch record and every committed record")
	c.that(!m.serving || m.inForce && r.applied >= m.start, "a master serves once a roster is in force and its epoch record is applied")
	c.that(m.handover == nil || m.serving, "only a serving master hands over")
	c.that(m.handover == nil || m.handover.to != r.cfg.Self, "a master hands over to another server")
	c.that(m.freeze.group == 0 || m.freeze.snapshot == 0, "a freeze ends before its snapshot is numbered")
	c.that(r.commit < m.start || r.commit <= m.lead.Durable(r.durableAt), "every awaited server has acknowledged the commit number")
	for _, s := range newest.InSync {
		c.that(slices.Contains(m.waitsFor, s.ID), "writes wait for the newest in-sync set")
	}
	for _, s := range m.state.InSync {
		c.that(slices.Contains(m.waitsFor, s.ID), "writes wait for the in-sync set in force")
	}
	for _, a := range m.commands {
		c.that(a.number <= newest.Number && (!m.inForce || a.number > m.state.Number), "a command waits for a proposed roster that is not in force")
	}
}

func (r *Replica) checkCandidate(c *checker) {
	k := r.candidate
	c.that(!r.slave.joined, "only a slave is joined")
	c.that(k.epoch.Server == r.cfg.Self && k.epoch == r.hard.Promised, "a candidate has promised its own epoch, and no newer one")
	c.that(!k.ownPromised || r.stable.Promised == k.epoch, "a candidate reveals its epoch only once its promise is durable")
	c.that((k.vote == nil) == (k.why == creating), "a candidate counts votes unless it creates the volume")
	c.that(k.tailFrom != r.cfg.Self, "a candidate fetches its tail from another server")
	if k.vote != nil {
		c.include(k.vote.BrokenInvariant())
	}
}

func (r *Replica) checkSlave(c *checker) {
	s := &r.slave
	p := r.peer(r.slave.master)
	c.that(s.master == r.epoch().Server && r.acceptsEpoch(r.epoch()), "a joined slave follows the epoch that it has promised")
	c.that(p != nil && p.session != 0, "a joined slave has a link to its master")
	c.that(s.acked <= max(r.durable, r.hard.Match), "a slave acknowledges only durable records")
	c.that(s.epochStart <= s.forwardCutoff, "epochStart <= line")
	early, ok := s.window.First()
	c.that(!ok || early > r.last.Seq+1, "a gap precedes the early records")
}

func (r *Replica) checkPeer(c *checker, p *peer) {
	c.that(p.session != 0 || p.statusMessage == nil && !p.joined && !p.joining && p.leaseUntil == 0, "a peer without a link has no link state")
	c.that(!p.joined || !p.joining, "a joined peer is not joining")
	c.that(p.clients == nil || p.split, "only the other side of a split brain has a writer table here")
	c.that(p.leaseLength <= r.cfg.PeerTimeout, "no lease is trusted for longer than peer_timeout")
	if r.master == nil {
		c.that(!p.joined && !p.joining || r.failure != "", "peers join only a master")
		return
	}
	c.that(p.ackEpoch == r.epoch() || p.durable == 0 && !p.joined, "a peer's acknowledgements are of this epoch")
	c.that(p.durable <= r.last.Seq, "a peer acknowledges only records that exist")
	c.that(!p.joined || p.streamed <= r.last.Seq && p.commitSent <= r.commit, "streamed <= last, and commitSent <= commit")
}

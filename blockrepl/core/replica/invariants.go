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
		c.that(p.id != r.cfg.Self && (i == 0 || r.peers[i-1].id.Compare(p.id) < 0), "the list of peers must hold only other servers, ascending by ID")
		r.checkPeer(&c, p)
	}
	for i, s := range r.nonMembers {
		c.that(!slices.ContainsFunc(r.nonMembers[:i], func(o nonMember) bool { return o.Peer == s.Peer }), "no server may be listed twice as a non-member")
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
		c.that(r.first <= r.hard.Checkpoint+1, "the journal must keep every record above the checkpoint")
		c.that(r.applyTo <= max(r.durable, r.first-1), "only durable records are applied")
	}
	_, known := r.sums.At(r.durable)
	c.that(known, "the checksum of the last durable record must be known")
	c.that(len(r.batch) == 0, "a Step of the state machine must hand all records that it appends to the journal")
	if n := len(r.storing); n > 0 {
		oldest := &r.storing[0]
		newest := &r.storing[n-1]
		c.that(newest.id == r.storeID && newest.id-oldest.id == uint64(n-1), "the journal writes (Stores) in flight must have consecutive IDs, and end at storeID")
		c.that(max(oldest.seq, newest.seq) <= r.last.Seq, "a journal write (Store) in flight must end at or below the last record number")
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
	c.that(latest <= r.now, "no time of a past event may be later than now")
}

func (r *Replica) checkSaved(c *checker) {
	h := &r.hard
	c.include(h.State.BrokenInvariant())
	c.that(!h.State.Epoch.Less(h.Following) && !h.Promised.Less(h.State.Epoch), "Following <= State.Epoch <= Promised")
	c.that(!h.Promised.Less(r.stable.Promised) && !newer(&r.stable.State, &h.State), "neither the promised epoch (a master's term) nor the roster (membership) may be older than the stored one")
	c.that(!h.Promised.Less(h.Vow), "Vow <= Promised")
	if n := len(h.Epochs); n > 1 {
		c.that(h.Epochs[n-2].Epoch.Less(h.Epochs[n-1].Epoch), "the epochs ascend")
	}
	c.that(!r.quiescence.quiescent || r.idle(), "only an idle volume may be quiescent")
	c.that(r.lease.granting <= r.stable.Lease, "a granted lease must not be longer than the stored time that a restart waits for leases to expire")
	c.that(!r.imageMismatch || r.distrustReason != "", "a server with the wrong image must be marked as distrusted")
}

func (r *Replica) checkChanges(c *checker) {
	if n := len(r.numbered); n > 0 {
		newest := r.numbered[n-1]
		c.that(r.applied < r.numbered[0].seq && newest.seq <= r.last.Seq, "a pending write that has a record number must be in the journal, and not yet applied to the image")
		c.that(n == 1 || r.numbered[n-2].seq < newest.seq, "the numbered changes ascend")
		c.that(r.underWay[keyOf(newest.Rec)] == newest, "a numbered change is in sent")
	}
	if n := len(r.pending); n > 0 {
		op := r.pending[n-1]
		c.that(op.seq == 0, "a pending change has no number")
		c.that(op.link <= r.slave.link, "a forwarded write must not name a newer link to the master than the current link")
		c.that(op.Rec.Origin == r.cfg.Self || r.master != nil || r.failure != "", "only a master may hold pending writes that came from other servers")
	}
	c.that(len(r.slave.outbox) == 0, "a Step of the state machine must send all writes that it forwards to the master")
	c.that(len(r.rejectedClients) <= rejectedClientsMax, "the rejected clients are bounded")
	for i, a := range r.attachments {
		twin := func(b *attachment) bool {
			return !b.ended && b.identity == a.identity && b.token == a.token && b.route == a.route
		}
		c.that(a.ended || !slices.ContainsFunc(r.attachments[:i], twin), "a client must have at most one live attachment (session) with the same identity, token and route")
		c.that(len(a.conns) > 0, "an attachment has a connection")
		c.that(a.gen == 0 || a.passive || !a.attaching && len(a.pending) == 0, "no request may wait for an attachment (client session) that already has its generation number")
		c.that(a.gen == 0 || a.ended || r.clientMaps.Numbered.Live(a.gen), "an attachment (client session) must end when the client map no longer lists its generation number")
	}
}

func (r *Replica) checkResync(c *checker) {
	m := r.hard.Resync
	if m == nil {
		c.that(!r.resync.running && !r.resync.ending, "a resync may run only while Hard.Resync is set in the stored state")
		return
	}
	c.that(m.Base <= m.High && (m.Target == 0 || m.Target == m.High), "Base <= High, and Target is 0 or High")
	c.that(!r.resync.running || m.Target == 0 && r.slave.joined, "a resync may copy only on a slave that has joined its master, and only until its final record number is known")
	c.that(!r.resync.ending || m.Target != 0 && r.applied >= m.Target, "a resync may end only after its final record (Target) is applied to the image")
	c.that(!r.resync.saving, "the end of a resync may be saved only after Hard.Resync is cleared")
}

func (r *Replica) checkRole(c *checker) {
	c.that(r.master == nil || r.candidate == nil, "a master is not a candidate")
	c.that(r.poll.open || !r.poll.handoverAsked && len(r.poll.awaited) == 0, "a closed poll of the servers must wait for no answer")
	c.that(r.stopID == 0 || !r.successor.IsZero() && r.successor != r.cfg.Self, "a Stop that hands over has a successor")
	switch {
	case r.failure != "":
		c.that(r.master == nil && r.candidate == nil, "a failed server must be neither master nor candidate")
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
	c.that(e.Server == r.cfg.Self && r.acceptsEpoch(e), "a master must lead its own epoch (term), and must have promised no newer one")
	c.that(newest.Compare(&r.hard.State.Roster) == 0, "a master must itself have accepted the newest roster (membership) that it proposed")
	c.that(m.state.Epoch == e && m.state.Number <= newest.Number, "the roster (membership) in force must be one that the master proposed in this epoch (term)")
	c.that(r.hard.Resync == nil && r.distrustReason == "", "a master's data must not be distrusted, and must not be in a resync")
	c.that(m.start <= r.last.Seq && r.commit <= r.last.Seq, "a master must hold the record that began its epoch (term), and every committed record")
	c.that(!m.serving || m.inForce && r.applied >= m.start, "a master may serve only once a roster (membership) is in force and the record that began its epoch (term) is applied")
	c.that(m.handover == nil || m.serving, "only a serving master hands over")
	c.that(m.handover == nil || m.handover.to != r.cfg.Self, "a master must not hand its role over to itself")
	c.that(m.freeze.group == 0 || m.freeze.snapshot == 0, "the freeze of writes for a group snapshot must end before the snapshot gets its record number")
	c.that(r.commit < m.start || r.commit <= m.lead.Durable(r.durableAt), "every server that writes wait for must have acknowledged the last committed record")
	for _, s := range newest.InSync {
		c.that(slices.Contains(m.waitsFor, s.ID), "writes must wait for every server of the newest proposed in-sync set")
	}
	for _, s := range m.state.InSync {
		c.that(slices.Contains(m.waitsFor, s.ID), "writes must wait for every server of the in-sync set in force")
	}
	for _, a := range m.commands {
		c.that(a.number <= newest.Number && (!m.inForce || a.number > m.state.Number), "a command may wait only for a roster (membership) that is proposed and not yet in force")
	}
}

func (r *Replica) checkCandidate(c *checker) {
	k := r.candidate
	c.that(!r.slave.joined, "only a slave is joined")
	c.that(k.epoch.Server == r.cfg.Self && k.epoch == r.hard.Promised, "a candidate for master must have promised its own epoch (term), and no newer one")
	c.that(!k.ownPromised || r.stable.Promised == k.epoch, "a candidate for master may announce its epoch (term) only once its own promise is durable")
	c.that((k.vote == nil) == (k.why == creating), "a candidate for master must count votes unless it creates the volume")
	c.that(k.tailFrom != r.cfg.Self, "a candidate for master must fetch its missing last records from another server, not from itself")
	if k.vote != nil {
		c.include(k.vote.BrokenInvariant())
	}
}

func (r *Replica) checkSlave(c *checker) {
	s := &r.slave
	p := r.peer(r.slave.master)
	c.that(s.master == r.epoch().Server && r.acceptsEpoch(r.epoch()), "a slave that has joined a master must follow the epoch (term) that it has promised")
	c.that(p != nil && p.session != 0, "a slave that has joined a master must have a link to that master")
	c.that(s.acked <= max(r.durable, r.hard.Match), "a slave acknowledges only durable records")
	c.that(s.epochStart <= s.forwardCutoff, "epochStart <= forwardCutoff")
	early, ok := s.window.First()
	c.that(!ok || early > r.last.Seq+1, "a gap precedes the early records")
}

func (r *Replica) checkPeer(c *checker, p *peer) {
	c.that(p.session != 0 || p.statusMessage == nil && !p.joined && !p.joining && p.leaseUntil == 0, "a peer without a link must have no status message, no lease, and must not count as joined")
	c.that(!p.joined || !p.joining, "a joined peer is not joining")
	c.that(p.clients == nil || p.split, "this server may hold a peer's client map only if the peer is on the other side of a split brain")
	c.that(p.leaseLength <= r.cfg.PeerTimeout, "no lease may be trusted for longer than peer_timeout")
	if r.master == nil {
		c.that(!p.joined && !p.joining || r.failure != "", "peers join only a master")
		return
	}
	c.that(p.ackEpoch == r.epoch() || p.durable == 0 && !p.joined, "a peer's acknowledgements must be of the master's current epoch (term)")
	c.that(p.durable <= r.last.Seq, "a peer may acknowledge only records that exist")
	c.that(!p.joined || p.streamed <= r.last.Seq && p.commitSent <= r.commit, "streamed <= last, and commitSent <= commit")
}

package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// facts collects the state of this replica and its peers, from which package health derives status and advice.
func (r *Replica) facts() *health.Facts {
	f := &health.Facts{
		Self: r.me(), Role: r.role(), Config: &r.cfg.Create, First: r.cfg.First, State: &r.hard.State, InForce: r.state(), Newest: r.newest(),
		Blank: r.blank(), Peers: make([]health.Peer, len(r.peers)), Failure: r.failure, Hole: r.hole, Split: r.splitBy, RejectedClients: r.rejectedClients,
		DistrustReason: r.distrustReason, ImageMismatch: r.imageMismatch, Resyncing: r.hard.Resync != nil, Last: r.last.Seq, Durable: r.durable, Applied: r.applied,
		DiskHangs: r.diskHangs(), Space: r.spaceOf(nil), Reserve: SpaceReserve,
		Promised: r.hard.Promised, Unused: r.now >= r.promisedAt.Add(2*r.cfg.PeerTimeout), Takeover: r.takeover.why,
	}
	if r.blank() && r.cfg.First == r.cfg.Self {
		f.Unasked, _ = r.unconfirmed()
	}
	if p := r.peer(r.splitBy); p != nil {
		f.SplitFrom = p.sideMaster
	}
	if r.epochsFull() {
		f.EpochCount = record.Seq(len(r.hard.Epochs))
	}
	for i, p := range r.peers {
		f.Peers[i] = r.factsOf(p)
	}
	switch r.role() {
	case wire.RoleMaster:
		m := r.master
		have, need := r.canAccept(&r.hard.State.Roster)
		f.Needed = spaceFor(r.largestPending())
		f.Master = health.Master{
			Serving: m.serving, Stuck: !m.lead.Settled() && have < need, Hole: m.hole, Mending: m.mending, Slow: m.pace.Slow, Slowed: m.throttle.Slow,
			Tight: m.imageWait.id, TightAt: m.imageWait.at, TightFor: r.overdue(m.imageWait.since),
		}
	case wire.RoleCandidate:
		c := r.candidate
		f.Candidate = health.Candidate{
			Asks: c.ownPromised && c.vote != nil, Restarts: c.why == restarting, Promotes: c.why == promoting, Waits: r.now < max(c.awaitStatusUntil, c.leaseUntil),
			Tail: c.tailFrom, TailFor: r.overdue(c.tailProgressAt),
		}
		if c.vote != nil {
			f.Candidate.Away = r.unpromised()
			f.Candidate.Newest = c.vote.Newest()
			f.Candidate.Have, f.Candidate.Need = c.vote.Votes()
		}
	case wire.RoleSlave:
		f.Slave = health.Slave{Master: r.slave.master, Joined: r.slave.joined, ForwardCutoff: r.slave.forwardCutoff}
		if h := r.slave.beat; h != nil && h.Last > r.last.Seq+liveLag {
			f.Slave.Ahead = h.Last
		}
	}
	return f
}

func (r *Replica) factsOf(p *peer) health.Peer {
	f := health.Peer{
		Server: p.server(), Role: p.role, State: p.state, Reason: p.reason, Linked: p.session != 0, Asked: p.querying, Heard: r.silence(p), Silent: r.unheard(p),
		StatusMessage: p.statusMessage, StatusMessageOld: r.now.Sub(p.statusAt) > r.cfg.PeerTimeout, Foreign: p.foreign, Emptied: p.emptied && p.statusMessage != nil,
		Promised: p.promise != nil, Failed: p.failed && p.state == health.Down,
		Joined: p.joined, Waited: r.writesWaitFor(p.id), NeedsCopy: p.needsCopy, Durable: p.durable, Applied: p.applied, Space: r.spaceOf(p),
	}
	if g := p.statusMessage; g != nil && g.UUID.IsZero() && !g.Distrusted {
		f.Newcomer = r.memory.Of(p.id).Server.IsZero()
	}
	if r.blank() && p.statusMessage != nil {
		f.Differs = r.differs(p.id, p.statusMessage.Servers, p.statusMessage.Size)
	}
	if r.master == nil {
		return f
	}
	b := &p.probation
	f.Follows, f.Forced = p.ackEpoch == r.epoch(), r.requiresForce(p)
	f.Matches = f.Follows && p.durable >= r.master.start
	f.Hole, f.Hangs, f.NoRoster, f.Least, f.Shed = p.failedMatch.hole, r.hangs(p), r.lacksRosterFor(p), r.spaceToRejoin(p), p.recordsShed
	f.KeptOut = b.KeptOut
	f.Stops = b.Stops
	f.Unsteady = b.Unsteady(r.cfg.PeerTimeout)
	f.Probation = b.Lasts(r.cfg.PeerTimeout).Round(time.Second)
	f.First = b.First()
	return f
}

// spaceOf returns the spare space of p, or of this server if p is nil.
func (r *Replica) spaceOf(p *peer) health.Space {
	spare, known := r.spare(p)
	if p == nil {
		return health.Space{Spare: spare, Known: known, Disk: r.disk}
	}
	return health.Space{Spare: spare, Known: known, Disk: p.disk}
}

// newest returns the newest state known to this server or a connected peer.
func (r *Replica) newest() *wire.State {
	st := &r.hard.State
	if r.candidate != nil {
		own := r.candidate.newest(r)
		st = &own
	}
	for _, p := range r.peers {
		if p.statusMessage != nil && newer(&p.statusMessage.State, st) {
			st = &p.statusMessage.State
		}
	}
	return st
}

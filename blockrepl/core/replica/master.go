package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// master is the state of the master role.
//
// Invariant: hard.Following, hard.State.Epoch and hard.Promised are one epoch, of this server.
// Invariant: hard.Resync is nil.
type master struct {
	// start is the number of the record that began this epoch. The master serves only after that record is committed
	// and applied (rule M3), and never advances the commit number to a record below start.
	// Invariant: start <= last.Seq, and commit <= last.Seq.
	// Invariant: once start <= commit, every server of waitsFor has acknowledged commit in this epoch.
	start record.Seq
	// serving: the master numbers changes and answers reads.
	// Invariant: it implies inForce and start <= applied.
	serving bool
	since   Time // start of the mastership; earlier silence of peers does not count

	// lead tracks the rosters that may be in force.
	// Invariant: its newest roster is that of hard.State.
	lead *roster.Leader
	// state holds the roster in force, or the epoch's first until one is.
	// Invariant: the roster is of this epoch, and no newer than lead's newest.
	state      wire.State
	inForce    bool // a roster of this epoch is in force
	proposedAt Time // when the newest roster was proposed
	// waitsFor lists the servers that are in sync by a roster that may be in force. Every commit needs them.
	// Invariant: it includes the in-sync sets of state and of the newest roster.
	waitsFor []record.ServerID
	// commands lists the operator's commands that are answered when their roster comes into force.
	// Invariant: each of those rosters is proposed, and not yet in force.
	commands []rosterCommand
	keptOut  []uint64 // the IDs of the KeepOut events not yet withdrawn; while there are any, no client is admitted

	freeze   freeze
	handover *handover // Invariant: it is nil unless serving.
	// handoverTarget is the server that was asked to take over from this stopping master. It may do so at any time, so
	// this master must no longer lead alone.
	handoverTarget record.ServerID
	beatAt         Time // when the last round of heartbeats was sent
	commitDue      Time // when the commit number must be sent on its own; 0: not pending
	restartAt      Time // when to take a new epoch, because a peer has promised a higher one; 0: none has
	// leaseFrom is the earliest send time of a heartbeat whose reply still grants a lease. It is set when a handover is
	// canceled, because the successor may have begun to serve.
	leaseFrom Time
	// unreadable is the highest applied record that the journal cannot read. Joining peers treat everything
	// through it as trimmed.
	unreadable record.Seq
	// hole is the latest record that the journal cannot read and that is not applied to the image either. A peer that
	// lacks this record cannot advance.
	hole record.Seq
	// mending is a damaged record being fetched from peers; 0: none.
	mending   record.Seq
	imageWait imageWait
	recent    tail.Recent
	snapshots writers.Recent
	pace      pace.Meter
	throttle  pace.Throttle
	linkWait  linkWait

	fullSince      Time // when this server ran out of space; 0: it has space
	offeredAt      Time // when the last search for a successor with space began
	trimNow        bool // trim the journal at once instead of in batches
	pendingChecked int  // number of queued changes already checked while space was short
}

// handover is the state of a master that is stepping down for a successor.
type handover struct {
	to    record.ServerID // Invariant: it is another server.
	ready bool
	until Time // when to give up and resume as master
}

// tickMaster runs the master's timers: heartbeats, silent peers, a fenced epoch.
func (r *Replica) tickMaster() {
	r.pruneEpochs()
	r.trackImageWait()
	r.detectSlowServer()
	r.adjustThrottle()
	r.master.pendingChecked = 0
	every := r.beatEvery()
	if r.now.Sub(r.master.beatAt) >= every || slices.ContainsFunc(r.peers, r.awaitsBeat) {
		r.heartbeat()
	}
	if every < r.cfg.PeerTimeout/4 { // sooner than the usual tick
		r.wake(r.master.beatAt.Add(every))
	}
	for _, p := range r.peers {
		silent := r.silent(p)
		if p.session != 0 && silent && p.state != health.Down {
			r.setState(p, health.Down, health.Fact(health.WhyNoAnswer, r.unheardFor(p)))
			if inSync(r.state(), p.id) { // the link is still up, so nothing else logs this
				r.warn(NoteSilent, "peer", p.id.String(), "for", r.unheardFor(p).String())
			}
		}
		if p.role == roster.Witness && !silent && !p.split && p.session != 0 && p.statusMessage != nil {
			r.setState(p, health.Live, health.Reason{})
		}
		if silent || p.probation.Stops {
			r.excludeIfAbsent(p, silent)
		}
		// Retry a refused Join, but not on every tick. A new status message triggers an earlier retry.
		waits := p.refusedAt != 0 && r.now.Sub(p.refusedAt) < r.cfg.PeerTimeout/4
		if p.session != 0 && p.statusMessage != nil && !p.joined && !p.joining && !silent && !waits {
			r.join(p)
		}
	}
	if r.master.restartAt != 0 && r.now >= r.master.restartAt {
		r.master.restartAt = 0
		if r.epochsFull() {
			r.stepDown(health.Fact(health.WhyEpochsEnd))
			return
		}
		r.note(NoteAgain, "epoch", r.epoch().String())
		r.restart()
		return
	}
	if h := r.master.handover; h != nil && r.now >= h.until {
		r.warn(NoteNotTakenOver, "to", h.to.String())
		r.cancelHandover()
		r.routePending()
	}
	r.takeover.hasLed(r.now)
	r.makeSpace()
	r.excludeHung()
	if r.master != nil {
		r.retireIncarnations()
		r.resendRoster()
		r.updateVotes()
		r.fitPolicy()
		r.forceIfStuck()
	}
}

func (r *Replica) heartbeat() {
	r.master.beatAt = r.now
	for _, p := range r.peers {
		h := &wire.Heartbeat{Epoch: r.epoch(), SentAt: int64(r.now), Last: r.last.Seq, Floor: r.Floor()}
		// Send the commit number only to a joined slave, or to a witness that has the newest roster. Any other peer may
		// not know the in-sync set of this commit, and would accuse an excluded server of losing records.
		if p.joined || p.role == roster.Witness && r.master.serving && !r.master.lead.Lacks(p.server()) {
			h.Commit = r.commit
		}
		r.send(p, h)
	}
}

// cancelHandover resumes the mastership after a handover in which the successor did not take over. It discards the
// slaves' leases, so that reads wait for new ones.
func (r *Replica) cancelHandover() {
	r.master.handover = nil
	r.master.leaseFrom = r.now
	for _, p := range r.peers {
		p.leaseUntil = 0
	}
}

// silent reports whether the peer's link has reported silence (see mute), or the peer has sent nothing for peer_timeout
// during this mastership. Earlier silence does not count, because a candidate sends no heartbeats and may have waited
// long.
func (r *Replica) silent(p *peer) bool {
	return r.mute(p) || r.now.Sub(max(p.lastHeard, r.master.since)) > r.cfg.PeerTimeout
}

// onStatusAsMaster handles a peer's status message on the master. It joins the peer, unless the message ends this
// mastership.
func (r *Replica) onStatusAsMaster(p *peer, g *wire.StatusMessage) {
	if newer(&g.State, &r.hard.State) && r.hard.State.Epoch.Less(g.State.Epoch) {
		if g.State.Master() == p.id && g.Last.Seq < r.last.Seq && !roster.Follows(r.me(), &r.hard.State.Roster, &g.State.Roster, false) {
			// The peer was just forced to lead and has not stored that yet. Ask again, because its next status message
			// shows whether we hold records that it lacks.
			if p.askedAt == 0 || r.now.Sub(p.askedAt) >= r.cfg.PeerTimeout/8 {
				p.askedAt = r.now
				r.send(p, &wire.Query{})
			}
			return
		}
		r.stepDown(health.Fact(health.WhyKnowsEpoch, p.id, g.State.Epoch))
		return
	}
	if r.epoch().Less(g.Promised) {
		r.fenced(p, g.Promised)
		return
	}
	if r.ledBefore(g) {
		r.warn(NoteEpochTwice, "epoch", r.epoch().String(), "peer", p.id.String())
		r.leadAlone(false)
		return
	}
	if g.Distrusted && p.joined { // it discovered its data loss after joining
		p.joined = false
		p.leaseUntil = 0
	}
	// join does nothing while a Join is outstanding, because after a second Join the slave would retry forwarded
	// changes that are still waiting here for a number.
	r.join(p)
}

// ledBefore reports whether a peer's epoch list shows that this server has used its current epoch before. That
// happens when it is restored from an old copy and forced to lead before it meets a peer. The rosters of the
// two masterships would be indistinguishable.
func (r *Replica) ledBefore(g *wire.StatusMessage) bool {
	own := r.hard.Epochs[len(r.hard.Epochs)-1]
	return own.Forced && slices.ContainsFunc(g.Epochs, func(l wire.EpochStart) bool {
		return l.Epoch == own.Epoch && l.First.Sum != 0 && l.First != own.First
	})
}

// fenced handles a peer that has promised a higher epoch. If no candidate uses that promise within
// peer_timeout, this master takes a new epoch.
func (r *Replica) fenced(p *peer, by record.Epoch) {
	p.joined = false
	r.setState(p, health.Probe, health.Fact(health.WhyHasPromised, by))
	if r.master.restartAt == 0 {
		r.master.restartAt = r.now.Add(r.cfg.PeerTimeout)
	}
}

// stepDown ends a mastership or a candidacy. Operations without a number wait for the next master. Numbered operations
// are later found in the next master's log, or else retried.
func (r *Replica) stepDown(why health.Reason) {
	if r.role() == wire.RoleMaster || r.role() == wire.RoleCandidate {
		r.note(NoteStepsDown, "epoch", r.hard.Promised.String(), "reason", []health.Reason{why})
	}
	if r.promoting() {
		r.refuse(r.candidate.command, why)
	}
	r.resetRole(why)
}

func contains(list []record.ServerID, id record.ServerID) bool { return slices.Contains(list, id) }

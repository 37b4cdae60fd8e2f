package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: Step, around every event. Does: quiesces a healthy volume that nobody uses, so that it has no timer and no
// heartbeats (rule M13). Goes to: the shell, which stops ticking; silence.go, when a link reports a silent peer.
//
//	master                           member
//	  │ Quiesce{Offer}  ──────────►    │  has nothing to do either, and quiesces
//	  │ ◄──────────  Quiesce{Offer}    │
//	quiesces once all have agreed      │
//	  │ ◄────────►  Quiesce{}          │  any event wakes a server, which wakes the others
//
// The link's heartbeat then stands for the volume's, but only to detect a failure. It grants no lease, so the first
// read after waking waits for a round of heartbeats, and a quiescent volume's takeover waits for no lease.

// quiescence tracks whether an unused volume has stopped its timers and heartbeats, or is about to.
type quiescence struct {
	busyAt Time // when the volume last had work
	wokeAt Time // when the volume last stopped being quiescent; 0: it never was
	// offer is the time of the master's latest offer to quiesce, and identifies that offer. It is 0 if there was work
	// since.
	offer Time
	// quiescent is set while the volume's timers are stopped, so that no Tick is due.
	// Invariant: it implies that the volume is idle.
	quiescent bool
}

// Quiescent reports whether the replica needs no Tick before its next event.
func (r *Replica) Quiescent() bool { return r.quiescence.quiescent }

// WasQuiescent reports whether the volume is quiescent or has only just woken. That, and not a failure, may then be why
// a master has no lease.
func (r *Replica) WasQuiescent() bool {
	return r.quiescence.quiescent || r.quiescence.wokeAt != 0 && r.now.Sub(r.quiescence.wokeAt) < r.cfg.PeerTimeout/4
}

// isRoutine reports whether ev is a tick or heartbeat that an unused volume gets too, and so does not count as work.
func isRoutine(ev Event) bool {
	switch ev := ev.(type) {
	case Tick:
		return !ev.Read
	case Received:
		return isBeat(ev.Msg)
	case Shed, Arriving: // repeated for as long as a disk is short, or a link is late
		return true
	}
	return false
}

func isBeat(m wire.Message) bool {
	switch m := m.(type) {
	case *wire.Heartbeat, *wire.HeartbeatAck:
		return true
	case *wire.Quiesce:
		return m.Offer != 0
	}
	return false
}

// hearThroughLinks treats a quiescent volume's peers as just heard from, because their links would have reported
// silence. A master does so for all members, and a member for its master. The time lies just before now, so that a
// Confirm still waits for a real answer.
func (r *Replica) hearThroughLinks() {
	for _, p := range r.peers {
		if r.master != nil || p.id == r.hard.State.Master() {
			p.lastHeard = r.now - 1
		}
	}
	r.takeover.hasLed(r.now)
	if r.master == nil {
		r.takeover.lastBeat = r.now
	}
}

// unquiesce notes that the volume has work. If any member may be quiescent, it wakes all members, so that their
// timeouts begin together.
func (r *Replica) unquiesce() {
	asleep := r.quiescence.quiescent || r.quiescence.offer != 0
	if r.quiescence.quiescent {
		r.quiescence.wokeAt = r.now
	}
	r.quiescence = quiescence{busyAt: r.now, wokeAt: r.quiescence.wokeAt}
	if !asleep {
		return
	}
	for _, p := range r.peers {
		if p.session != 0 {
			r.send(p, &wire.Quiesce{})
		}
	}
	r.wake(r.now)
}

// idle reports whether the volume is healthy and has no work on this server, so that it needs no timer.
func (r *Replica) idle() bool {
	_, reads := r.reads.Next()
	queued := reads + len(r.storing) + len(r.pending) + len(r.underWay) + len(r.confirms) + len(r.lookups)
	stopping := r.linger.stopping || r.initializing
	_, witness := r.witness(&r.hard.State)
	intact := r.intact() || witness && r.intactButForImage()
	if queued > 0 || stopping || !intact || r.poll.open || r.memory.Dirty() || r.disk.Short() || r.short(nil, spaceLow) {
		return false
	}
	if r.master != nil {
		return !r.imageHangs && r.idleMaster()
	}
	p := r.peer(r.hard.State.Master())
	if r.role() != wire.RoleSlave || p == nil || p.session == 0 || p.mutedAt != 0 || r.hard.Promised != r.hard.State.Epoch {
		return false
	}
	return witness || r.slave.joined && p.state == health.Live && r.applied == r.last.Seq && !r.slave.full && r.slave.window.Empty()
}

func (r *Replica) idleMaster() bool {
	m := r.master
	changing := !m.lead.Settled() || m.handover != nil || m.restartAt != 0 || r.frozen() || !r.hard.State.Move.To.IsZero()
	slow := !m.pace.Slow.Server.IsZero() || !m.throttle.Slow.IsZero()
	if !m.serving || changing || slow || r.applied < r.last.Seq {
		return false
	}
	return !slices.ContainsFunc(r.peers, func(p *peer) bool {
		complete := p.joined && p.durable == r.last.Seq && p.applied == r.last.Seq && !r.short(p, spaceLow)
		placed := p.role == roster.Async || inSync(r.state(), p.id)
		return p.session == 0 || p.mutedAt != 0 || p.state != health.Live || p.role != roster.Witness && !(complete && placed)
	})
}

// offerQuiesce asks the members of an idle volume to stop their timers and heartbeats. It repeats the offer at
// intervals of QuiesceAfter.
func (r *Replica) offerQuiesce() {
	if r.cfg.QuiesceAfter == 0 || r.now.Sub(max(r.quiescence.busyAt, r.quiescence.offer)) < r.cfg.QuiesceAfter || !r.idle() {
		return
	}
	r.quiescence.offer = r.now
	r.quiescence.quiescent = len(r.peers) == 0
	for _, p := range r.peers {
		r.send(p, &wire.Quiesce{Epoch: r.epoch(), Offer: int64(r.now), Last: r.last.Seq})
	}
}

// onQuiesce handles the master's offer to quiesce, or a member's agreement. A message without an offer is a call to
// wake up, which Step has already handled.
func (r *Replica) onQuiesce(p *peer, m *wire.Quiesce) {
	if m.Offer == 0 || m.Epoch != r.hard.State.Epoch || !r.idle() {
		return
	}
	if r.master != nil {
		p.quiesceOffer = Time(m.Offer)
		r.quiescence.quiescent = r.quiescence.offer != 0 && !slices.ContainsFunc(r.peers, func(p *peer) bool { return p.quiesceOffer != r.quiescence.offer })
		return
	}
	_, witness := r.witness(&r.hard.State)
	if p.id == m.Epoch.Server && (witness || m.Last == r.last.Seq) {
		r.quiescence.quiescent = true
		r.send(p, m)
	}
}

package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: Step, around every event. Does: lets a healthy volume that nobody uses rest, with no timer and no
// heartbeats (rule M13). Goes to: the shell, which stops ticking; silence.go, when a link reports a silent peer.
//
//	master                       member
//	  │ Rest{Offer}  ──────────►   │  has nothing to do either, and rests
//	  │ ◄──────────  Rest{Offer}   │
//	rests once all have agreed     │
//	  │ ◄────────►  Rest{}         │  any event ends the rest, and wakes the others
//
// The link's heartbeat then stands for the volume's, but only to detect a failure. It grants no lease, so the first
// read after a rest waits for a round of heartbeats, and a resting volume's takeover waits for no lease.

// quiescence is a volume's way into its rest.
type quiescence struct {
	busyAt Time // when the volume last had work
	wokeAt Time // when its last rest ended; 0: it has had none
	// offer identifies the master's latest offer by its time, or is 0 if there was work since.
	offer Time
	// quiescent: no Tick is due.
	// Invariant: it implies that the volume is idle.
	quiescent bool
}

// Quiescent reports whether the replica needs no Tick before its next event.
func (r *Replica) Quiescent() bool { return r.quiescence.quiescent }

// WasQuiescent reports whether a rest, and not a failure, may be why a master has no lease.
func (r *Replica) WasQuiescent() bool {
	return r.quiescence.quiescent || r.quiescence.wokeAt != 0 && r.now.Sub(r.quiescence.wokeAt) < r.cfg.PeerTimeout/4
}

// isRoutine reports whether ev happens to an unused volume too.
func isRoutine(ev Event) bool {
	switch ev := ev.(type) {
	case Tick:
		return !ev.Read
	case Received:
		return isBeat(ev.Msg)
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

// hearThroughLinks counts the master and its members as heard, since their links would have reported silence. The
// time lies just before now, so that a Confirm still waits for an answer.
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

// unquiesce notes work. If any member may be resting, it wakes them all, so that their timeouts begin together.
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

// idle reports whether no timer of this server has anything to do.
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
		return r.idleMaster()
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

// offerQuiesce asks the members to rest, at intervals of QuiesceAfter.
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

// onQuiesce handles the master's offer, or a member's agreement. Step has already handled the end of a rest.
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

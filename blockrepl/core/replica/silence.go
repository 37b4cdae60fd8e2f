package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a link that has carried nothing, or nothing but data. Does: distinguishes a silent host from a slow volume,
// which gets peer_timeout, and both from a slow link, whose delays do not count (rule M14). Goes to: exclude.go on the
// master, takeover.go on a slave.

// Silent: nothing has arrived on the link for a time that is unusual for it. For is 0 when bytes arrive again.
type Silent struct {
	Peer    record.ServerID
	Session uint64
	For     time.Duration
}

func (ev Silent) take(r *Replica) {
	p := r.peer(ev.Peer)
	if p == nil || p.session != ev.Session {
		return
	}
	if ev.For == 0 {
		p.mutedAt = 0
		return
	}
	since := max(1, r.now.Add(-ev.For)) // a quiescent volume has counted the peer as heard meanwhile, so go back
	p.mutedAt = r.now
	p.lastHeard = min(p.lastHeard, since)
	p.excusedTo = min(p.excusedTo, since)
	if a := &r.takeover; r.role() != wire.RoleMaster && p.id == r.hard.State.Master() {
		a.ledAt = min(a.ledAt, since)
		a.lastBeat = min(a.lastBeat, since)
	}
	r.wake(r.now)
}

// Jammed: for a time, heartbeats have waited behind data on the link, in either direction, while that data kept moving.
type Jammed struct {
	Peer    record.ServerID
	Session uint64
	For     time.Duration
}

// take stops the timers of the peer's silence during the jam. It does not restart them, so a volume that hangs is still found
// in the moments between jams. Leases run on, since they do not depend on whether the peer is alive.
func (ev Jammed) take(r *Replica) {
	p := r.peer(ev.Peer)
	if p == nil || p.session != ev.Session {
		return
	}
	later := func(t Time) Time {
		if t == 0 { // it has not happened
			return 0
		}
		return min(t.Add(ev.For), r.now)
	}
	p.excusedTo = later(p.silentSince())
	if a := &r.takeover; r.role() != wire.RoleMaster && p.id == r.hard.State.Master() {
		a.ledAt = later(a.ledAt)
		a.lastBeat = later(a.lastBeat)
		r.slave.stalledSince = later(r.slave.stalledSince)
	}
}

// silentSince returns the time from which p's silence counts.
func (p *peer) silentSince() Time { return max(p.lastHeard, p.excusedTo) }

// mute reports whether p counts as gone before peer_timeout has passed, because its link has reported silence. That
// applies only under on_degraded = majority: under on_degraded = continue, a false alarm would begin a split brain.
func (r *Replica) mute(p *peer) bool {
	return p != nil && p.mutedAt != 0 && r.hard.State.OnDegraded == roster.Majority && r.state().OnDegraded == roster.Majority
}

// unheard reports whether p's host is silent, or its volume has sent nothing for peer_timeout.
func (r *Replica) unheard(p *peer) bool {
	return r.mute(p) || r.now.Sub(p.silentSince()) > r.cfg.PeerTimeout
}

// unheardFor returns how long p has been silent, rounded and at most peer_timeout, for a message to the operator.
func (r *Replica) unheardFor(p *peer) time.Duration {
	return min(r.now.Sub(p.lastHeard).Round(100*time.Millisecond), r.cfg.PeerTimeout)
}

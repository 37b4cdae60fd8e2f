package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A silent host is told from a slow volume, which gets peer_timeout, by the heartbeat of its link (rule M14). exclude.go acts
// on that on the master, and takeover.go on a slave.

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
	if a := &r.takeover; r.role() != wire.RoleMaster && p.id == r.hard.State.Master() {
		a.ledAt = min(a.ledAt, since)
		a.lastBeat = min(a.lastBeat, since)
	}
	r.wake(r.now)
}

// mute reports whether p counts as gone before peer_timeout has passed, because its link has reported silence. That
// applies only under on_degraded = majority: under on_degraded = continue, a false alarm would begin a split brain.
func (r *Replica) mute(p *peer) bool {
	return p != nil && p.mutedAt != 0 && r.hard.State.OnDegraded == roster.Majority && r.state().OnDegraded == roster.Majority
}

// unheard reports whether p's host is silent, or its volume has sent nothing for peer_timeout.
func (r *Replica) unheard(p *peer) bool {
	return r.mute(p) || r.now.Sub(p.lastHeard) > r.cfg.PeerTimeout
}

// unheardFor returns how long p has been silent, rounded and at most peer_timeout, for a message to the operator.
func (r *Replica) unheardFor(p *peer) time.Duration {
	return min(r.now.Sub(p.lastHeard).Round(100*time.Millisecond), r.cfg.PeerTimeout)
}

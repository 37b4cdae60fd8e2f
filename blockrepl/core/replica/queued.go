package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// No clock runs against a server for a record that has not reached it, and nothing that is queued is asked for again (rule
// M15). The sender's link says what is queued. The receiver judges its own disk, and tells those who would lose patience.
//
//	the master's link   ── Queued ──►  slave      ── Waiting ──►  the master, which excludes no server for that time
//	a promiser's link   ── Queued ──►  candidate  ── Waiting ──►  all promisers, which do not stand against it

// Queued: the peer's records from Next on wait for a link that moves. The link repeats the event with its heartbeats.
type Queued struct {
	Peer    record.ServerID
	Session uint64
	Next    record.Seq
}

// queuedParts: a Queued holds for PeerTimeout/queuedParts, which is at least four heartbeats of the link.
const queuedParts = 2

func (ev Queued) take(r *Replica) {
	p := r.peer(ev.Peer)
	if p == nil || p.session != ev.Session {
		return
	}
	p.queuedNext = ev.Next
	p.queuedUntil = r.now.Add(r.cfg.PeerTimeout / queuedParts)
	switch {
	case !r.expectsNext(p):
	case r.role() == wire.RoleCandidate && r.candidate.tailFrom == p.id:
		r.tailMoves()
		for _, promiser := range r.peers {
			if promiser.promise != nil {
				r.send(promiser, &wire.Waiting{Epoch: r.candidate.epoch})
			}
		}
	case r.follows() && r.slave.master == p.id:
		r.slave.stalledSince = 0
		r.sayWaiting(p)
	}
}

// Arriving: for a time, the link has brought bytes, but its heartbeat was overdue. No sender can overtake what the network
// already holds, and that takes long if the link has suddenly become much slower.
type Arriving struct {
	Peer    record.ServerID
	Session uint64
	For     time.Duration
}

// take stops the peer's clocks for that time, since its messages lie behind those bytes. It does not restart them, so a
// volume that hangs is still found. A master cannot see that its own heartbeats are late, so it is told.
func (ev Arriving) take(r *Replica) {
	p := r.peer(ev.Peer)
	if p == nil || p.session != ev.Session {
		return
	}
	clocks := []*Time{&p.lastHeard, &p.progressAt}
	if r.role() == wire.RoleSlave && p.id == r.hard.State.Master() {
		clocks = append(clocks, &r.takeover.ledAt, &r.takeover.lastBeat, &r.slave.stalledSince)
		r.sayWaiting(p)
	}
	for _, since := range clocks {
		if *since != 0 {
			*since = min(since.Add(ev.For), r.now)
		}
	}
}

// sayWaiting tells the master that only the link keeps this slave from progress, if that is so.
func (r *Replica) sayWaiting(master *peer) {
	if len(r.storing) == 0 && r.hungSince == 0 && !r.slave.full {
		r.send(master, &wire.Waiting{Epoch: r.hard.Following})
	}
}

// expectsNext reports whether p has lately said that it has yet to send the record that this journal needs next.
func (r *Replica) expectsNext(p *peer) bool {
	return r.now < p.queuedUntil && p.queuedNext <= r.last.Seq+1
}

// onWaiting restarts the clock that runs against a slave or a candidate, because only a link keeps it from progress.
func (r *Replica) onWaiting(p *peer, m *wire.Waiting) {
	switch {
	case r.role() == wire.RoleMaster && p.joined && m.Epoch == r.epoch():
		p.progressAt = r.now
		p.stalledSince = 0
		p.probation.Excuse(time.Duration(r.now))
	case r.role() == wire.RoleSlave && m.Epoch.Server == p.id && m.Epoch == r.hard.Promised:
		r.promisedAt = r.now
	}
}

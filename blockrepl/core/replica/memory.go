package replica

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/memory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: status messages, acknowledgements and commit numbers. Does: remembers how far each server's journal
// reached, and detects any server, including this one, that returns with less (rule M10). Goes to: join_resync.go,
// which resyncs that server.

// checkOwnHistory marks this server as having lost data if the peer remembers it holding more records than it has now
// (rule M10). A peer across a split brain is ignored: the operator may have promoted a server restored from a copy, and
// must remain able to choose that side.
func (r *Replica) checkOwnHistory(p *peer, g *wire.StatusMessage) {
	if !r.blank() && !g.UUID.IsZero() && !r.hasFollowed(g.Following) && epochs.Parted(r.side(), epochs.SideOf(p.id, g)) {
		return
	}
	own := memory.Own{Side: r.side(), Server: r.me(), Promised: r.hard.Promised, Resyncing: r.hard.Resync != nil}
	if why := own.Lost(p.id, g); why.Why != "" {
		r.distrust(why)
	}
}

// distrust marks this server as having lost data.
func (r *Replica) distrust(why health.Reason) {
	if r.distrustReason != "" && !r.imageMismatch {
		return
	}
	r.distrustReason = r.cfg.Say(why)
	r.imageMismatch = false
	r.newIncarnation()
	r.warn(NoteDistrusted, "reason", r.distrustReason)
	if r.poll.open && r.poll.handoverAsked { // the promotion was approved before the loss was known
		r.endPoll(ErrRefused, health.Reason{Why: health.WhyNotBelieved, Text: r.distrustReason})
	}
	if r.role() != wire.RoleSlave {
		r.stepDown(health.Fact(health.WhyDataLost))
	} else if r.slave.joined { // the status message that reveals the loss was in flight when we joined
		r.leaveMaster()
	}
	r.sendStatusToAll()
}

// sendStatusToAll sends this server's current status message to every peer.
func (r *Replica) sendStatusToAll() {
	for _, p := range r.peers {
		r.send(p, r.statusMessage())
	}
}

// newIncarnation gives this server a new identity in the volume, so that every roster treats it as a different server.
// That is needed because it no longer knows its own promises and acknowledgements (rule R9). A blank copy is exempt:
// its resync ends the distrust. A witness gets no resync, and is admitted again only under a new identity.
func (r *Replica) newIncarnation() {
	if !r.blank() || r.cfg.Imageless {
		r.hard.Life = r.newID()
	}
}

// rememberStatusMessage records the journal end that a peer announces, unless we remember a later one.
func (r *Replica) rememberStatusMessage(p *peer, g *wire.StatusMessage) {
	if g.UUID.IsZero() || g.Resyncing || g.Following.IsZero() || r.amnesia(p, g).Why != "" {
		return
	}
	if known := r.memory.Of(p.id); known.Incarnation == g.Incarnation && !known.Epoch.Less(g.Following) {
		return // a later acknowledgement came before this status message
	}
	r.memory.Note(wire.Memory{Server: p.id, Incarnation: g.Incarnation, Epoch: g.Following, Durable: g.Last})
}

// amnesia returns how the peer's status message g shows that it has lost data which we remember it holding, or the zero
// Reason.
func (r *Replica) amnesia(p *peer, g *wire.StatusMessage) health.Reason {
	in, _ := r.hard.State.Synced(p.id)
	return memory.Amnesia(&p.remembered, in, g)
}

// remember notes the highest durable position that a peer acknowledged.
func (r *Replica) remember(p *peer, at record.Pos) {
	r.memory.Note(wire.Memory{Server: p.id, Incarnation: p.incarnation, Epoch: r.epoch(), Durable: at})
}

// rememberMaster records on a slave that the master holds every committed record, so that a master that
// returns with less is distrusted too.
func (r *Replica) rememberMaster() {
	p := r.peer(r.slave.master)
	at := min(r.commit, r.last.Seq)
	if sum, ok := r.sums.At(at); ok && p != nil {
		r.remember(p, record.Pos{Seq: at, Sum: sum})
	}
}

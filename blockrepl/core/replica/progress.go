package replica

import (
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a joined slave's replies, and damaged records in this journal. Does: tracks how far the slave is,
// resends missing records, and ends streams that cannot continue. Goes to: Stream and CloseLink.

// updatePeerState sets a joined peer's state to Resync, CatchUp or Live, according to how far it lags behind the master.
func (r *Replica) updatePeerState(p *peer) {
	switch {
	case !p.joined:
	case p.resyncing:
		if p.state != health.Resync {
			r.setState(p, health.Resync, health.Fact(health.WhyBeingCopied))
		}
	case p.durable+liveLag >= r.last.Seq && r.keptBytes.Above(p.durable) <= liveLagBytes && p.state != health.Live:
		r.setState(p, health.Live, health.Reason{})
	case p.state == health.Down || p.state == health.Resync:
		r.setState(p, health.CatchUp, health.Reason{})
	}
}

// onRequest resends records that a slave is missing.
func (r *Replica) onRequest(p *peer, q *wire.Request) {
	if r.role() == wire.RoleSlave && q.Epoch.Server == p.id && q.Epoch == r.hard.Promised && q.Epoch != r.hard.Following {
		r.sendTail(p, q)
		return
	}
	if r.role() != wire.RoleMaster || !p.joined || q.Epoch != r.epoch() {
		return
	}
	if q.From < r.first && !p.borrows || q.From > q.To || q.From > r.last.Seq {
		r.warn(NoteNotKept, "peer", p.id.String(), "from", uint64(q.From), "to", uint64(q.To), "first", uint64(r.first))
		r.closeLink(p, health.Fact(health.WhyAsksFor, q.From, q.To, r.first, r.last.Seq))
		return
	}
	r.count("requests_served", 1)
	r.out.Streams = append(r.out.Streams, Stream{To: p.id, Session: p.session, Epoch: r.epoch(), From: q.From, End: r.last.Seq})
}

// mending records that a damaged record is being fetched from peers, or with 0 that it has arrived.
func (r *Replica) mending(seq record.Seq) {
	if r.master == nil {
		return
	}
	r.master.mending = seq
	if seq == 0 {
		r.master.hole = 0 // if another record is unreadable, the next stream finds it
	}
}

// unreadable closes the links whose streams need a record that the journal cannot read. If the image holds the record,
// joining peers treat it as trimmed and get its data by a resync. Otherwise this server has no other copy of it: peers
// that need it wait, and the read is retried on their next link.
func (r *Replica) unreadable(ev Unreadable) {
	seq := ev.Seq
	if ev.Apply {
		r.unappliable(seq)
		return
	}
	why := health.Fact(health.WhyUnreadable, seq, r.cfg.Self)
	if r.role() != wire.RoleMaster {
		if p := r.peer(r.hard.Promised.Server); p != nil && r.hard.Promised != r.hard.Following {
			r.closeLink(p, why) // the record was being sent to this candidate, by sendTail
		}
		return
	}
	if seq <= r.applied {
		r.master.unreadable = max(r.master.unreadable, seq)
	} else {
		r.master.hole = seq
	}
	for _, p := range r.peers {
		if p.joined && p.durable < seq {
			r.warn(NoteStreamEnds, "peer", p.id.String(), "seq", uint64(seq), "applied", uint64(r.applied))
			r.closeLink(p, why)
		}
	}
}

// unappliable handles a record that this server can never apply from its journal. A joined slave distrusts
// itself, since it lacks an acknowledged record, and is resynced from its master. Any other server may hold
// the only copy of the later records, so it fails instead. A peer with the record may be reachable at its
// next start.
func (r *Replica) unappliable(seq record.Seq) {
	if seq <= r.applied || seq > r.applyTo {
		return // the journal has been reset since
	}
	if r.role() == wire.RoleSlave && r.slave.joined {
		r.hole = seq
		r.distrust(health.Fact(health.WhyImageLacks, seq))
		return
	}
	r.failAt(seq)
}

// failAt fails this server because record seq cannot be applied.
func (r *Replica) failAt(seq record.Seq) {
	r.hole = seq
	r.out.Fail = &Failed{What: "journal", Err: errors.New(r.cfg.Say(health.Fact(health.WhyImageLacks, seq)))}
}

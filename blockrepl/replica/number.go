package replica

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// order numbers a change on the master, refuses it, or queues it for numberWaiting. Local changes come from
// route, and those of slaves from onForward.
func (r *Replica) order(op *Op) {
	rec := op.Rec
	if p := r.peer(rec.Origin); rec.Origin != r.cfg.Self && (p == nil || !p.joined && !p.joining) {
		return // its server is gone, or will forward it again
	}
	if r.numbering() {
		if code, why := r.admissible(rec); code != 0 {
			r.refuseOp(op, code, why)
			return
		}
		if len(r.waiting) == 0 && r.changesNothing(rec, op.ZeroAt) {
			r.passOver(op, r.commit)
			return
		}
		if r.hasRoom(rec) && !r.overtakes(rec) {
			if rec.Origin == r.cfg.Self {
				r.sent[keyOf(rec)] = op
			}
			r.number(rec)
			return
		}
	}
	r.hold(op)
}

// inService reports whether this master accepts client changes.
func (r *Replica) inService() bool {
	return r.role() == wire.RoleMaster && r.master.serving && r.master.leaving == nil
}

// numbering reports whether client changes may be numbered now; hasRoom also checks disk space. The
// uncommitted tail is bounded, so that changes abandoned by their clients cannot fill the journals while an
// in-sync server is away.
func (r *Replica) numbering() bool {
	return r.inService() && r.master.turns.Open() && (r.commit == r.last.Seq || r.kept.Above(r.commit) < tailMax)
}

// number seals a draft with the next number and appends it. The caller has validated it.
func (r *Replica) number(rec *record.Record) {
	rec.Volume = r.hard.State.UUID
	rec.Seal(r.epoch(), r.last, cmp.Or(rec.Time, r.wall))
	r.push(rec)
	r.master.recent.Add(rec)
	r.master.turns.Spend(int64(len(rec.Raw)))
}

// overtakes reports whether rec overlaps a queued change of the same attachment. A client that loses one
// connection resends over another, and the first copy must not be ordered after its later writes.
func (r *Replica) overtakes(rec *record.Record) bool {
	return rec.Kind.ChangesImage() && slices.ContainsFunc(r.waiting, func(op *Op) bool {
		return op.Rec.Attachment == rec.Attachment && op.Rec.Kind.ChangesImage() && op.Rec.Extent().Overlaps(rec.Extent())
	})
}

// numberWaiting retries the queued changes. While space is short it does so only when the queue's length has
// changed.
func (r *Replica) numberWaiting() {
	held := r.waiting
	if len(held) == 0 || !r.numbering() || len(held) == r.master.starved && !r.wanting(0).IsZero() {
		return
	}
	r.waiting = nil
	for _, op := range held {
		r.order(op)
	}
	r.master.starved = len(r.waiting)
}

// admissible validates a draft. It returns code 0 if the draft may be numbered.
func (r *Replica) admissible(rec *record.Record) (wire.Code, health.Reason) {
	switch rec.Kind {
	case record.KindMark:
		return r.admissibleMark(rec)
	case record.KindResize:
		// Another resize may have been numbered since this one was first checked.
		if rec.Length < r.tables.Numbered.Size {
			return wire.CodeRange, shrinks(r.tables.Numbered.Size)
		}
		return 0, health.Reason{}
	case record.KindWrite, record.KindZero, record.KindTrim:
	default:
		return wire.CodeRange, health.Fact(health.WhyNoChange, rec.Kind)
	}
	if !r.tables.Numbered.Live(rec.Attachment) {
		return wire.CodeOldGeneration, health.Fact(health.WhyOldGeneration, rec.Attachment)
	}
	if rec.Offset < 0 || rec.Length < 0 || rec.Offset > r.tables.Numbered.Size-rec.Length {
		return wire.CodeRange, health.Fact(health.WhyExtent, rec.Extent(), r.tables.Numbered.Size)
	}
	return 0, health.Reason{}
}

// admissibleMark validates an attach record. An outdated token is always rejected. The holder's identity may
// attach again. Another identity may attach if the volume is shared or free, if it requests a takeover, or if
// the holder's server is away.
func (r *Replica) admissibleMark(rec *record.Record) (wire.Code, health.Reason) {
	m, err := writers.ReadMark(rec)
	if err != nil {
		return wire.CodeRange, health.Told(err.Error())
	}
	if m.Detach {
		return 0, health.Reason{}
	}
	if newest := r.tables.Numbered.Token(m.Identity); m.Token != 0 && m.Token < newest {
		return wire.CodeOldGeneration, health.Fact(health.WhyOldToken, m.Token, newest)
	}
	if r.hard.State.Shared || m.Takeover {
		return 0, health.Reason{}
	}
	if h := r.tables.Numbered.Holder(); h != nil && h.Identity != m.Identity && !r.away(h.Server) {
		return wire.CodeHeld, health.Fact(health.WhyHolder, health.Name(h.Identity), h.Server)
	}
	return 0, health.Reason{}
}

// away reports whether a server has been silent for peer_timeout. For a server never heard from, the time
// counts from the start of this mastership: it may be alive and serving the holder.
func (r *Replica) away(id record.ServerID) bool {
	p := r.peer(id)
	return p != nil && r.now.Sub(cmp.Or(p.lastHeard, r.master.since)) > r.cfg.PeerTimeout
}

package replica

import (
	"cmp"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: route, on a slave. Does: sends changes to the master, and looks in the log for the outcome of
// those whose reply was lost (rule M8). Goes to: order on the master, and back as a record, Refuse or Idle.

// forward queues a change to be sent to the master at the end of this Step.
func (r *Replica) forward(op *Op) {
	op.link = r.slave.link
	op.Rec.Volume = r.hard.State.UUID
	op.Rec.SealDraft()
	r.underWay[keyOf(op.Rec)] = op
	r.slave.outbox = append(r.slave.outbox, op)
	r.count("forwards", 1)
}

// sendForwards sends the queued changes.
func (r *Replica) sendForwards() {
	out := r.slave.outbox
	if len(out) == 0 {
		return
	}
	r.slave.outbox = nil
	p := r.peer(r.slave.master)
	r.sendZeroes(p, out)
	for len(out) > 0 {
		r.slave.forwards++
		f := &wire.Forward{Epoch: r.hard.Following, Index: r.slave.forwards}
		for bytes := 0; len(out) > 0 && (bytes == 0 || bytes+len(out[0].Rec.Raw) <= forwardBytesMax && len(f.Records) < forwardRecordsMax); out = out[1:] {
			bytes += len(out[0].Rec.Raw)
			f.Records = append(f.Records, out[0].Rec)
		}
		r.send(p, f)
	}
}

// onForward orders the changes of a slave's clients. An out-of-order frame closes the link, and the next Join
// settles the outstanding forwards (settleForwards). A joining slave is served too: it forwards before it has sent
// Joined, and dropping those changes would lose them for good.
func (r *Replica) onForward(p *peer, f *wire.Forward) {
	switch {
	case r.role() != wire.RoleMaster || !p.joined && !p.joining || f.Epoch != r.epoch():
		return
	case f.Index <= p.forwards:
		r.count("forwards_duplicate", 1)
		return
	case f.Index != p.forwards+1:
		r.closeLink(p, health.Fact(health.WhyForwardOrder, f.Index, p.forwards))
		return
	case len(r.pending) >= pendingMax:
		r.closeLink(p, health.Fact(health.WhyManyForwards))
		return
	}
	p.forwards = f.Index
	p.hasClients = true
	ops := make([]Op, len(f.Records))
	for i, rec := range f.Records {
		if rec.Origin != p.id {
			r.closeLink(p, health.Fact(health.WhyForwardOf, rec.Origin))
			return
		}
		ops[i] = Op{Rec: rec, ZeroAt: p.sawZeroes(rec)}
		r.order(&ops[i])
	}
}

// dropForwards discards, on the master, the queued changes that slave p has forwarded and that have no number yet. If p
// is nil, it discards those of all slaves.
func (r *Replica) dropForwards(p *peer) {
	r.pending = slices.DeleteFunc(r.pending, func(op *Op) bool {
		return op.Rec.Origin != r.cfg.Self && (p == nil || op.Rec.Origin == p.id)
	})
}

// takeForward removes and returns the forwarded change that the master's Refuse or Idle message refers to, or nil if
// that change is not in flight.
func (r *Replica) takeForward(p *peer, e record.Epoch, key opKey) *Op {
	op := r.underWay[key]
	if r.role() != wire.RoleSlave || p.id != r.slave.master || e != r.hard.Following || op == nil || op.seq != 0 {
		return nil
	}
	delete(r.underWay, key)
	return op
}

// onRefuse handles the master's rejection of a forwarded change.
func (r *Replica) onRefuse(p *peer, m *wire.Refuse) {
	if op := r.takeForward(p, m.Epoch, opKey{m.Attachment, m.Operation}); op != nil {
		r.refuseOp(op, m.Code, health.Quote(m.Reason))
	}
}

// settleForwards retries the changes that this slave forwarded over earlier links and that the master never numbered
// (rule M8). It waits until the journal reaches slave.forwardCutoff, the master's last record number at the Join. A
// change that is not in the journal by then will never be numbered, so it is safe to retry.
func (r *Replica) settleForwards() {
	if r.slave.cutoffSettled || r.last.Seq < r.slave.forwardCutoff {
		return
	}
	r.slave.cutoffSettled = true
	r.retryForwards()
}

// retryForwards routes again, in their original order, the clients' changes that were forwarded over earlier links and
// got no number. It copies the records because the old link may still be sending them.
func (r *Replica) retryForwards() {
	var ops []*Op
	for _, op := range r.underWay {
		if op.seq == 0 && op.link != r.slave.link && !op.command {
			ops = append(ops, op)
		}
	}
	slices.SortFunc(ops, func(a, b *Op) int { return cmp.Compare(a.Rec.Operation, b.Rec.Operation) })
	for _, op := range ops {
		delete(r.underWay, keyOf(op.Rec))
		if op.Conn != 0 && r.attachmentOf(op.Conn) == nil || op.Conn == 0 && op.att != nil && len(op.att.conns) == 0 {
			continue // its client is gone, or nobody waits for the attachment
		}
		op.Rec = unnumberedCopy(op.Rec)
		op.ZeroAt = 0
		r.count("forwards_again", 1)
		r.route(op)
	}
}

// unnumberedCopy returns a copy of a record without its epoch and number.
func unnumberedCopy(rec *record.Record) *record.Record {
	c := &record.Record{Header: rec.Header, Raw: slices.Clone(rec.Raw)}
	c.Seq = 0
	c.Epoch = record.Epoch{}
	c.Prev = 0
	c.Sum = 0
	c.Volume = record.VolumeID{}
	return c
}

// forgetForwards abandons in-flight client changes when the journal is reset. They may be among the skipped
// records, and retrying one could apply it twice, over newer writes. The clients are disconnected without a
// reply and resend.
func (r *Replica) forgetForwards() {
	r.forgetCommands()
	maps.DeleteFunc(r.underWay, func(_ opKey, op *Op) bool {
		op.seq = 0
		return op.att != nil // keep only the detach records, which are safe to repeat
	})
	r.numbered = nil
	for _, a := range r.attachments {
		if a.ended {
			continue
		}
		r.endAttachment(a, health.Fact(health.WhyJournalAnew))
		if a.gen != 0 && r.clientMaps.Applied.Live(a.gen) {
			r.pending = append(r.pending, r.mark(writers.MarkPayload{Detach: true}, nil, a.gen))
		}
	}
}

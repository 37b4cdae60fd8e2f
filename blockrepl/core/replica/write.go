package replica

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Submit, and onForward on a master. Does: routes each change. A master validates and numbers it,
// a slave forwards it, and without a master it waits. Goes to: store.go (push) or forward.go; commit.go
// answers the client.

// submit routes the changes of local clients, attaching a client first if necessary.
func (r *Replica) submit(ops []*Op) {
	for _, op := range ops {
		a := r.attachmentOf(op.Conn)
		if a == nil {
			continue // the connection ended
		}
		op.att = a
		switch {
		case !a.otherSide.IsZero():
			r.out.Abort = append(r.out.Abort, Abort{op.Conn, health.Fact(health.WhyWroteThere, a.otherSide)})
		case a.ended:
			r.out.Abort = append(r.out.Abort, Abort{op.Conn, health.Fact(health.WhyNewerClient)})
		case a.gen != 0: // the client is attached
			r.dispatch(op)
		default:
			op.ZeroAt = 0
			a.pending = append(a.pending, op)
			r.attach(a, op.Fence)
		}
	}
}

// dispatch routes an operation of an attached client. An operation that only attaches (Op.Fence) completes here.
func (r *Replica) dispatch(op *Op) {
	if op.Fence != 0 {
		r.out.Complete = append(r.out.Complete, Completion{Op: op})
		return
	}
	if op.att.passive {
		r.announceWrites(op)
		return
	}
	r.route(r.own(op, op.att.gen))
}

// own stamps a local change with this server's ID, the attachment's generation and a new operation ID. Together they
// identify the change in the log.
func (r *Replica) own(op *Op, gen uint64) *Op {
	op.Rec.Origin = r.cfg.Self
	op.Rec.Attachment = gen
	op.Rec.Operation = r.newID()
	return op
}

// newID returns a new ID. The IDs count up from the random Config.OpBase, so that they differ from those of earlier
// runs.
func (r *Replica) newID() uint64 {
	r.lastID++
	return r.lastID
}

// route numbers a change here, forwards it, or queues it while there is no master.
func (r *Replica) route(op *Op) {
	switch {
	case r.role() == wire.RoleMaster:
		r.order(op)
	case r.role() == wire.RoleSlave && r.slave.joined:
		r.forward(op)
	default:
		r.awaitMaster(op)
	}
}

// order gives a change its sequence number on the master, refuses it, or queues it for numberPending. Local changes
// come from route, and those of slaves from onForward.
func (r *Replica) order(op *Op) {
	rec := op.Rec
	if p := r.peer(rec.Origin); rec.Origin != r.cfg.Self && (p == nil || !p.joined && !p.joining) {
		return // the slave that sent the change is gone, or will forward it again
	}
	if isCommand(rec) {
		r.orderCommand(op)
		return
	}
	if r.numbering() {
		if code, why := r.admissible(rec); code != 0 {
			r.refuseOp(op, code, why)
			return
		}
		if len(r.pending) == 0 && r.changesNothing(rec, op.ZeroAt) {
			r.completeNoOp(op, r.commit)
			return
		}
		if !r.waitsForLinks(rec) && r.hasSpace(rec) && !r.overtakes(rec) && r.linksAdmit(rec) {
			if rec.Origin == r.cfg.Self {
				r.underWay[keyOf(rec)] = op
			}
			if rec.Kind == record.KindMark {
				r.noteDisplaced(rec)
			}
			r.number(rec)
			return
		}
	}
	r.awaitMaster(op)
}

// inService reports whether this master accepts client changes.
func (r *Replica) inService() bool {
	return r.role() == wire.RoleMaster && r.master.serving && r.master.handover == nil
}

// numbering reports whether client changes may be numbered now; hasSpace also checks disk space. The
// uncommitted tail is bounded, so that changes abandoned by their clients cannot fill the journals while an
// in-sync server is away.
func (r *Replica) numbering() bool {
	return r.inService() && !r.frozen() && r.master.throttle.Open() && (r.commit == r.last.Seq || r.keptBytes.Above(r.commit) < tailMax)
}

// number seals a record with the next number and appends it. The caller has validated it.
func (r *Replica) number(rec *record.Record) {
	rec.Volume = r.hard.State.UUID
	rec.Seal(r.epoch(), r.last, cmp.Or(rec.Time, r.wall))
	if b := writers.CommandOf(rec); b != nil {
		r.master.snapshots.Add(rec.Seq, b, r.clientMaps.Numbered.Rollback)
	}
	r.push(rec)
	r.master.recent.Add(rec)
	r.master.throttle.Spend(int64(len(rec.Raw)))
}

// overtakes reports whether rec overlaps a queued change of the same client attachment, so that rec must wait too. A
// client that loses one connection resends a write over another, and the queued original must not be ordered after the
// client's later writes.
func (r *Replica) overtakes(rec *record.Record) bool {
	return rec.Kind.ChangesImage() && slices.ContainsFunc(r.pending, func(op *Op) bool {
		return op.Rec.Attachment == rec.Attachment && op.Rec.Kind.ChangesImage() && op.Rec.Extent().Overlaps(rec.Extent())
	})
}

// numberPending retries the queued changes.
func (r *Replica) numberPending() {
	held := r.pending
	switch {
	case len(held) == 0, !r.numbering(), r.master.linkWait.waits:
		return
	case len(held) == r.master.pendingChecked && !r.lackingSpace(0).IsZero(): // the same changes would wait for space again
		return
	}
	r.pending = nil
	for _, op := range held {
		r.order(op)
	}
	r.master.pendingChecked = len(r.pending)
}

// admissible validates a record. It returns code 0 if the record may be numbered.
func (r *Replica) admissible(rec *record.Record) (wire.Code, health.Reason) {
	switch rec.Kind {
	case record.KindMark:
		return r.admissibleMark(rec)
	case record.KindWrite, record.KindZero, record.KindTrim:
	default:
		return wire.CodeRange, health.Fact(health.WhyNoChange, rec.Kind)
	}
	if !r.clientMaps.Numbered.Live(rec.Attachment) || r.isConsistentStandby() {
		return wire.CodeOldGeneration, health.Fact(health.WhyOldGeneration, rec.Attachment)
	}
	if rec.Offset < 0 || rec.Length < 0 || rec.Offset > r.clientMaps.Numbered.Size-rec.Length {
		return wire.CodeRange, health.Fact(health.WhyExtent, rec.Extent(), r.clientMaps.Numbered.Size)
	}
	return 0, health.Reason{}
}

// admissibleMark validates an attach record. An outdated token or view is rejected. The holder's identity may
// attach again. Another identity may attach if the volume is shared or free, if it requests a takeover, if it
// is an announced successor, or if the holder's server is away.
func (r *Replica) admissibleMark(rec *record.Record) (wire.Code, health.Reason) {
	m, err := writers.ReadMark(rec)
	if err != nil {
		return wire.CodeRange, health.Quote(err.Error())
	}
	if m.Writes != 0 && !r.clientMaps.Numbered.Live(uint64(m.Writes)) {
		return wire.CodeOldGeneration, health.Fact(health.WhyOldGeneration, uint64(m.Writes))
	}
	if m.Detach {
		return 0, health.Reason{}
	}
	if !r.mayAttach(&m, rec.Origin) {
		return wire.CodeOldGeneration, health.Fact(health.WhyStandby)
	}
	// During a rollback, refuse every other client, because the rollback would undo its writes. Refuse the rollback's
	// own attach if the rollback has ended or comes from another server, because it would displace a client.
	own := m.Identity == writers.RollbackIdentity && m.Takeover
	if r.clientMaps.Numbered.Rollback != nil && !own {
		return wire.CodeOldGeneration, health.Fact(health.WhyGoesBack)
	}
	if own && (r.clientMaps.Numbered.Rollback == nil || rec.Origin != r.cfg.Self) {
		return wire.CodeOldGeneration, health.Fact(health.WhyOtherMaster)
	}
	if newest := r.clientMaps.Numbered.Token(m.Identity); m.Token != 0 && m.Token < newest {
		return wire.CodeOldGeneration, health.Fact(health.WhyOldToken, m.Token, newest)
	}
	if m.Fence != 0 && r.Rival(m.Identity).Gen >= m.Fence {
		return wire.CodeOldGeneration, health.Fact(health.WhyNewerClient)
	}
	if m.OwnToken() == 0 && !m.Takeover && r.IsBarred(m.Identity) { // the client's own server may not know of the bar yet
		return wire.CodeHeld, health.Fact(health.WhyClientBarred, health.Name(m.Identity))
	}
	if r.hard.State.Shared || m.Takeover {
		return 0, health.Reason{}
	}
	if r.clientMaps.Numbered.HasOutdatedView(&m, r.last.Seq) {
		return wire.CodeHeld, health.Fact(health.WhyOutdatedView, health.Name(m.Identity))
	}
	if r.clientMaps.Numbered.IsSuccessor(m.Identity, m.Token) {
		return 0, health.Reason{}
	}
	if h := r.clientMaps.Numbered.Holder(); h != nil && h.Identity != m.Identity && !r.away(h.Server) {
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

// awaitMaster queues a change until there is a master that can number it.
func (r *Replica) awaitMaster(op *Op) {
	op.ZeroAt = 0 // another master may have changed the extent by then
	r.pending = append(r.pending, op)
}

// routePending routes the changes that waited for a master. A new master also retries the changes that it forwarded as
// a slave: any that are not in its journal will never be numbered (rule M8, with the epoch record as the limit).
func (r *Replica) routePending() {
	held := r.pending
	r.pending = nil
	if r.inService() {
		r.retryForwards()
	}
	for _, op := range held {
		r.route(op)
	}
}

// refuseOp rejects a change that has no number yet. If the client was displaced (an old generation), or the code is an
// unknown one from a newer master, it closes the client's connections instead of replying. The client can then retry,
// whereas an I/O error would abort its file system.
func (r *Replica) refuseOp(op *Op, code wire.Code, why health.Reason) {
	if p := r.peer(op.Rec.Origin); p != nil { // forwarded by p
		r.send(p, &wire.Refuse{Epoch: r.epoch(), Attachment: op.Rec.Attachment, Operation: op.Rec.Operation, Code: code, Reason: r.cfg.Say(why)})
		return
	}
	err := map[wire.Code]error{wire.CodeHeld: ErrHeld, wire.CodeRange: ErrRange}[code]
	switch a := op.att; {
	case op.command && code == wire.CodeHeld:
		r.refuse(op.result, notNow(why))
	case op.command:
		r.refuse(op.result, why)
	case op.Conn == 0 && a == nil: // a detach: nothing is left to detach
	case err == nil:
		r.endAttachment(a, why)
	default:
		ops := []*Op{op}
		if op.Conn == 0 { // the attach was refused; the next write retries it
			ops = a.pending
			a.pending = nil
			a.attaching = false
		}
		for _, o := range ops {
			r.out.Complete = append(r.out.Complete, Completion{Op: o, Err: fmt.Errorf("%w: %s", err, r.cfg.Say(why))})
		}
	}
}

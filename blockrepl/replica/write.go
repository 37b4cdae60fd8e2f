package replica

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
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
		case !a.there.IsZero():
			r.out.Abort = append(r.out.Abort, Abort{op.Conn, health.Fact(health.WhyWroteThere, a.there)})
		case a.ended:
			r.out.Abort = append(r.out.Abort, Abort{op.Conn, health.Fact(health.WhyNewerClient)})
		case a.gen != 0:
			r.route(r.own(op, a.gen))
		default:
			op.ZeroAt = 0
			a.waiting = append(a.waiting, op)
			r.attach(a)
		}
	}
}

// own stamps a local change with the key that identifies it in the log.
func (r *Replica) own(op *Op, gen uint64) *Op {
	op.Rec.Origin, op.Rec.Attachment, op.Rec.Operation = r.cfg.Self, gen, r.newID()
	return op
}

// newID counts up from a random number.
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
		r.hold(op)
	}
}

// hold queues a change until there is a master that can number it.
func (r *Replica) hold(op *Op) {
	op.ZeroAt = 0 // by then the history may be a different one
	r.waiting = append(r.waiting, op)
}

// routeHeld routes the changes that waited for a master. A new master also retries its own earlier forwards:
// any that are not in its journal will never be numbered (rule M8, with the epoch record as the line).
func (r *Replica) routeHeld() {
	held := r.waiting
	r.waiting = nil
	if r.inService() {
		r.again()
	}
	for _, op := range held {
		r.route(op)
	}
}

// find records the number of rec if it is one of our own changes.
func (r *Replica) find(rec *record.Record) {
	if op := r.sent[keyOf(rec)]; op != nil && rec.Origin == r.cfg.Self && op.seq == 0 {
		op.seq = rec.Seq
		r.found = append(r.found, op)
	}
}

// unfind clears the numbers above last, whose records were cut.
func (r *Replica) unfind(last record.Seq) {
	n := len(r.found)
	for ; n > 0 && r.found[n-1].seq > last; n-- {
		r.found[n-1].seq = 0
	}
	r.found = r.found[:n]
}

// complete answers finished operations. A slave finds its forwards in the log (rule M8) and answers once they
// are applied. A serving master answers clients at commit, which is safe because reads wait for the image.
// Attachments and commands always wait until they are applied.
func (r *Replica) complete() {
	early := r.role() == wire.RoleMaster && r.master.serving
	var later []*Op
	n := 0
	for ; n < len(r.found) && r.found[n].seq <= r.commit; n++ {
		op := r.found[n]
		if op.seq > r.applied {
			if !early || r.lagging(op.seq) {
				break
			}
			if op.Conn == 0 {
				later = append(later, op)
				continue
			}
		}
		delete(r.sent, keyOf(op.Rec))
		switch {
		case op.Conn != 0:
			r.out.Complete = append(r.out.Complete, Completion{Op: op})
		case op.att != nil:
			r.attached(op.att, op.seq)
		default:
			r.result(Result{ID: op.result})
		}
	}
	r.found = slices.Replace(r.found, 0, n, later...)
}

// lagging reports whether the image is too far behind to complete seq early.
func (r *Replica) lagging(seq record.Seq) bool {
	return seq > r.applied+applyLagRecords || r.plain.Above(r.applied)-r.plain.Above(seq) > applyLagBytes
}

// refuseOp rejects an unnumbered change. For an old generation, or an unknown code from a newer master, it
// closes the connections instead of replying: the client can retry, whereas an I/O error would abort its file
// system.
func (r *Replica) refuseOp(op *Op, code wire.Code, why health.Reason) {
	if p := r.peer(op.Rec.Origin); p != nil { // forwarded by p
		r.send(p, &wire.Refuse{Epoch: r.epoch(), Attachment: op.Rec.Attachment, Operation: op.Rec.Operation, Code: code, Reason: r.cfg.Say(why)})
		return
	}
	err := map[wire.Code]error{wire.CodeHeld: ErrHeld, wire.CodeRange: ErrRange}[code]
	switch a := op.att; {
	case op.result != 0:
		r.refuse(op.result, why)
	case op.Conn == 0 && a == nil: // a detach: nothing is left to detach
	case err == nil:
		r.endAttachment(a, why)
	default:
		ops := []*Op{op}
		if op.Conn == 0 { // the attach was refused; the next write retries it
			ops, a.waiting, a.asking = a.waiting, nil, false
		}
		for _, o := range ops {
			r.out.Complete = append(r.out.Complete, Completion{Op: o, Err: fmt.Errorf("%w: %s", err, r.cfg.Say(why))})
		}
	}
}

// resize numbers a change of the volume's size.
func (r *Replica) resize(ev Resize) {
	if _, witness := r.witness(&r.hard.State); witness {
		r.refuseElsewhere(ev.ID) // a witness forwards nothing, so the command would wait forever
		return
	}
	if ev.Size < r.tables.Numbered.Size {
		r.refuse(ev.ID, shrinks(r.tables.Numbered.Size))
		return
	}
	r.route(r.own(&Op{Rec: record.NewResize(ev.Size), result: ev.ID}, 0))
}

// bookmark routes a bookmark record. The applier interprets it.
func (r *Replica) bookmark(ev Bookmark) {
	if _, witness := r.witness(&r.hard.State); witness {
		r.refuseElsewhere(ev.ID)
		return
	}
	b := ev.Bookmark
	r.route(r.own(&Op{Rec: writers.Mark{Detach: true, Bookmark: &b}.Record(), result: ev.ID}, 0))
}

func shrinks(size int64) health.Reason {
	return health.Fact(health.WhyShrinks, size)
}

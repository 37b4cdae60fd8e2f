package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: trims of extents that already read as zeroes (Op.ZeroAt). Does: verifies that they change
// nothing, and completes them without a record. Goes to: the client, through its slave if the trim was
// forwarded.
//
// Disk images are often uploaded with all their zeroes, 32 MiB at a time, onto an empty sparse volume. A
// record and an fsync on every server for each piece would make terabytes take minutes.
//
// A no-op still has a place in the order: the one where the master would have numbered it, after the same
// checks. If any change is queued ahead of it, it gets a record. The only guarantee lost with the record is
// the commit's proof that no other master exists, and the lease provides that instead.

// changesNothing reports whether a valid trim is a no-op: its extent read as zeroes at record number seen, and no later
// record has changed it. The master must also hold its lease.
func (r *Replica) changesNothing(rec *record.Record, seen record.Seq) bool {
	return seen != 0 && r.master.recent.Spare(rec.Extent(), seen) && r.leased()
}

// completeNoOp answers a trim that needs no record, directly or through the slave that forwarded it. The trim is
// ordered after record number after.
func (r *Replica) completeNoOp(op *Op, after record.Seq) {
	if p := r.peer(op.Rec.Origin); p != nil { // forwarded by p
		r.send(p, &wire.Idle{Epoch: r.epoch(), Attachment: op.Rec.Attachment, Operation: op.Rec.Operation, After: after})
		return
	}
	r.out.Complete = append(r.out.Complete, Completion{Op: op, After: after})
}

// sendZeroes tells the master which of the trims about to be forwarded cover extents that already read as zeroes on
// this slave.
func (r *Replica) sendZeroes(p *peer, ops []*Op) {
	z := wire.Zeroes{Epoch: r.hard.Following}
	for _, op := range ops {
		if op.ZeroAt == 0 || len(z.Operations) == wire.MaxRecords {
			continue
		}
		if z.At == 0 || op.ZeroAt < z.At {
			z.At = op.ZeroAt
		}
		z.Operations = append(z.Operations, op.Rec.Operation)
	}
	if len(z.Operations) > 0 {
		r.send(p, &z)
	}
}

// onZeroes stores a slave's list of the forwarded trims whose extents read as zeroes there. The master can rely on the
// list, because the slave follows this epoch, so its image equals ours at the same record number.
func (r *Replica) onZeroes(p *peer, m *wire.Zeroes) {
	if r.role() == wire.RoleMaster && m.Epoch == r.epoch() {
		p.zeroes = *m
	}
}

// sawZeroes returns the record number at which slave p saw zeroes in the extent of the trim rec, or 0 if it reported
// none.
func (p *peer) sawZeroes(rec *record.Record) record.Seq {
	if _, ok := slices.BinarySearch(p.zeroes.Operations, rec.Operation); ok && rec.Kind == record.KindTrim {
		return p.zeroes.At
	}
	return 0
}

// onIdle completes a forwarded change that the master found to be a no-op.
func (r *Replica) onIdle(p *peer, m *wire.Idle) {
	if op := r.takeForward(p, m.Epoch, opKey{m.Attachment, m.Operation}); op != nil && op.Conn != 0 {
		r.completeNoOp(op, m.After)
	}
}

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

// changesNothing reports whether an admissible trim is a no-op, given that its extent read as zeroes at
// number seen.
func (r *Replica) changesNothing(rec *record.Record, seen record.Seq) bool {
	return seen != 0 && r.master.recent.Spare(rec.Extent(), seen) && r.leased()
}

// completeNoOp completes a no-op that is ordered after the given number.
func (r *Replica) completeNoOp(op *Op, after record.Seq) {
	if p := r.peer(op.Rec.Origin); p != nil { // forwarded by p
		r.send(p, &wire.Idle{Epoch: r.epoch(), Attachment: op.Rec.Attachment, Operation: op.Rec.Operation, After: after})
		return
	}
	r.out.Complete = append(r.out.Complete, Completion{Op: op, After: after})
}

// sendZeroes announces which of the following forwards look like no-ops to this slave. A master that does not
// know the message numbers them all.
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

// onZeroes stores a slave's announcement. The slave follows this epoch, so its image equals ours at the same
// number.
func (r *Replica) onZeroes(p *peer, m *wire.Zeroes) {
	if r.role() == wire.RoleMaster && m.Epoch == r.epoch() {
		p.zeroes = *m
	}
}

// sawZeroes returns the number at which the slave saw zeroes in rec's extent, or 0 if it announced none.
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

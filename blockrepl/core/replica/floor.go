package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The floor is a record number. Some server may still need the records above it; the others can be trimmed from the
// journal.

// trimPlain drops old entries from plainBytes, which counts the uncompressed bytes of the records. It drops them in
// batches, once the records are applied and every in-sync server has measured its image space after them.
func (r *Replica) trimPlain() {
	low := r.applied
	for _, at := range r.imageSpaces() {
		low = min(low, at.At)
	}
	if low >= r.plainBytes.First()+trimStep {
		r.plainBytes.Trim(low)
	}
}

// Floor returns the record number above which the journal keeps all records. A master keeps the records above its
// checkpoint. It also keeps the records that a member has not acknowledged, up to Keep bytes, or twice as many for a
// joined peer.
func (r *Replica) Floor() record.Seq {
	f := r.hard.Checkpoint
	if r.role() != wire.RoleMaster {
		return min(f, r.slave.floor)
	}
	keep := r.hard.State.Keep
	absent := r.keptBytes.Below(keep)
	joined := r.keptBytes.Below(2 * keep)
	for _, p := range r.peers {
		need := r.needs(p)
		if p.joined {
			need = max(need, joined)
		} else if !r.writesWaitFor(p.id) {
			if p.recordsShed {
				continue
			}
			need = max(need, absent)
		}
		f = min(f, need)
	}
	return f
}

// needs returns the number of the last record that a peer is known to hold. The peer needs all later records.
func (r *Replica) needs(p *peer) record.Seq {
	if p.ackEpoch != r.epoch() {
		return r.acknowledged(p.id)
	}
	return p.durable
}

// acknowledged returns the number of the last record of our journal that a peer is remembered to hold, or zero. It is
// also zero across a split brain, because the peer's numbers then name other records, and our records must stay until
// the operator chooses a side.
func (r *Replica) acknowledged(id record.ServerID) record.Seq {
	if m := r.memory.Of(id); m.Durable.Seq <= r.last.Seq && r.hasFollowed(m.Epoch) {
		return m.Durable.Seq
	}
	return 0
}

// advanceTrim deletes the journal records that no server needs any more (see Floor). It trims in batches unless space
// is short.
func (r *Replica) advanceTrim() {
	f := r.Floor()
	trimmed := r.first - 1
	pressed := r.master != nil && r.master.trimNow || f == r.last.Seq
	if f <= trimmed {
		return
	}
	if !pressed && f < trimmed+trimStep && r.keptBytes.Above(trimmed)-r.keptBytes.Above(f) < trimStepBytes {
		return
	}
	if r.master != nil {
		r.master.trimNow = false
	}
	r.first = f + 1
	r.keptBytes.Trim(f)
	r.out.Trim = f
}

// pruneEpochs drops the entries of the epoch list that no member can need again.
func (r *Replica) pruneEpochs() {
	n := len(r.hard.Epochs)
	if n < 2*r.cfg.EpochsKept || !r.master.serving || !r.master.lead.Settled() {
		return
	}
	for _, p := range r.peers {
		if p.role == roster.Witness {
			continue
		}
		if !p.joined || p.ackEpoch != r.epoch() || p.durable < r.master.start {
			return
		}
	}
	r.note(NoteShortens, "lines", n-r.cfg.EpochsKept)
	r.hard.Epochs = slices.Clone(r.hard.Epochs[n-r.cfg.EpochsKept:])
	r.saveHard(nil)
}

// epochsFull reports whether the epoch list is too long for another automatic mastership. A master in a crash
// loop must not use up the entries that the operator needs to bring all members in sync.
func (r *Replica) epochsFull() bool { return len(r.hard.Epochs) >= EpochsMax-epochsReserve }

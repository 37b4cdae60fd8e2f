package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The floor separates the records that some server still needs from those that can be trimmed.

// trimPlain drops, in batches, the uncompressed byte counts that are no longer needed.
func (r *Replica) trimPlain() {
	low := r.applied
	for _, at := range r.imageSpaces() {
		low = min(low, at.At)
	}
	if low >= r.plainBytes.First()+trimStep {
		r.plainBytes.Trim(low)
	}
}

// Floor returns the number above which all records are kept. A master keeps the records above its checkpoint
// and, within the Keep budget, those that a member has not acknowledged. A joined peer has twice the budget.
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
		} else if !r.waited(p.id) {
			if p.recordsShed {
				continue
			}
			need = max(need, absent)
		}
		f = min(f, need)
	}
	return f
}

// needs returns the last number that a peer is known to hold.
func (r *Replica) needs(p *peer) record.Seq {
	if p.ackEpoch != r.epoch() {
		return r.acknowledged(p.id)
	}
	return p.durable
}

// acknowledged returns the last number of our journal that a peer is remembered to hold, or zero. It is also
// zero across a split brain: the peer's numbers name other records, and ours must stay until the operator
// chooses a side.
func (r *Replica) acknowledged(id record.ServerID) record.Seq {
	if m := r.memory.Of(id); m.Durable.Seq <= r.last.Seq && r.hasFollowed(m.Epoch) {
		return m.Durable.Seq
	}
	return 0
}

// advanceTrim trims the journal up to the floor, in batches unless space is short.
func (r *Replica) advanceTrim() {
	f := r.Floor()
	trimmed := r.first - 1
	pressed := r.master != nil && r.master.trimNow || f == r.last.Seq
	if f < trimmed+trimStep && !(f > trimmed && pressed) {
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

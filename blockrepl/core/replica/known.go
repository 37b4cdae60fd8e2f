package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: join.go (follow). Does: decides whether the image is an earlier state of the master's, so that a resync
// needs only the blocks that have changed since. Goes to: resync.go, as Hard.Resync.Known.

// knownAfter returns the earlier state of the master's volume that this image is known to hold, so that the resync
// which begins or continues with this Join copies only later changes. It returns nil if every block must be compared.
// It must be called before the Join changes anything.
func (r *Replica) knownAfter(j *wire.Join) *saved.Known {
	if r.distrustReason != "" {
		return nil
	}
	theirs := epochs.Journal{Epochs: j.Epochs, Last: j.Last}
	if m := r.hard.Resync; m != nil {
		// The interrupted resync may have written blocks that no ResyncProgress has reported yet. Only the history that
		// they came from lists them as changed, so the joining master must continue that history.
		ours := epochs.Journal{Epochs: r.hard.Epochs, Last: max(m.High, r.commit)}
		if !epochs.Extends(ours.Epochs, j.Epochs) || epochs.Common(ours, theirs) < ours.Last || j.Resync && j.Match.Seq < m.High {
			return nil
		}
		return m.Known.After(m.Offset)
	}
	at, common := r.hard.Checkpoint, epochs.Common(r.journal(), theirs)
	forced := slices.ContainsFunc(epochs.Lacked(j.Epochs, r.hard.Epochs), func(s wire.EpochStart) bool { return s.Forced })
	if !j.Resync || forced || r.maybeApplied(j.Epochs) > min(common, j.Match.Seq) || !epochs.Continues(j.Epochs, epochs.At(r.hard.Epochs, at)) {
		return nil
	}
	known := &saved.Known{Seq: at, Image: r.hard.Image}
	if sum, ok := r.sums.At(common); ok {
		known.Last.Seq = common
		known.Last.Sum = sum
	}
	return known
}

// compareAllBlocks restarts the resync as a comparison of every block, because the shell doubts that the image holds the
// state in m.Known. The decision must be durable before the comparison begins, because the comparison may overwrite the
// evidence.
func (r *Replica) compareAllBlocks(m *saved.Resync) {
	m.Known = nil
	m.Restart()
	r.resync.running = false
	link := r.slave.link
	r.saveHard(func() {
		if r.slave.link == link { // otherwise the next Join continues the resync, once it is durable
			r.continueResync()
		}
	})
}

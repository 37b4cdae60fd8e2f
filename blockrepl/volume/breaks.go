package volume

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: whatever has changed an image without a record. Does: declares that in the log, as a break (rule E1), and
// says which earlier states the volume continues. Goes to: the archiver and a standby's follower.

// DeclareBreak commits a break, so that the archive gets a base (full backup) that inherits nothing from earlier ones.
// Any copy that follows a master may call it.
func (v *Volume) DeclareBreak(ctx context.Context, why string) error {
	_, err := v.Command(ctx, func(id uint64) replica.Event { return replica.CommitMark{ID: id, Command: writers.Break(why)} })
	if err != nil {
		return fmt.Errorf("ask for a full backup, because %s: %w", why, err)
	}
	return nil
}

// Breaks returns the newest breaks in the log, without blocking.
func (v *Volume) Breaks() writers.Breaks {
	if list := v.published.breaks.Load(); list != nil {
		return *list
	}
	return nil
}

// LastBreak returns the number of the newest break, or 0.
func (v *Volume) LastBreak() record.Seq { return v.Breaks().Last() }

// LastLoss returns the first number of the newest epoch for which the operator has accepted a loss, or 0. The operator
// may have accepted an image with any content then.
func (v *Volume) LastLoss() (first record.Seq) {
	for _, e := range *v.published.epochs.Load() {
		if e.Loss {
			first = e.First.Seq
		}
	}
	return first
}

// Continues reports whether the volume has had the state at p, and no break has followed.
func (v *Volume) Continues(p epochs.Position) bool {
	own, _ := v.Journal().Position(p.Seq) // if the record is gone, the epochs decide
	return p.In(*v.published.epochs.Load(), own.Sum) && v.LastBreak() <= p.Seq
}

package standby

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// Comes from: a session whose source is a clone that nobody has written to. Does: copies the content from the backups of
// the clone's origin. Goes to: session.go. The position has no checksum, so the standby replays no records from it, and
// continues with the clone's first base (full backup).

// followShared brings the standby to the state that its source shares with its origin, and to the source's size.
func (x *session) followShared(ctx context.Context) error {
	same := x.source.SameAs
	at := writers.Moment{Volume: x.state.Source.Volume, Seq: same.Last, Time: same.Until.UnixNano()}
	has := x.state.Has
	if isBehind(x.state, at) { // the store has lost the clone's own backups
		return errGap
	}
	if x.state.DirtyInterval != nil || has.Volume != at.Volume || has.Void || !same.Covers(has.Seq) || x.source.Size > x.v.State().Size {
		if err := x.copyShared(ctx, same.Origin); err != nil {
			return err
		}
	} else if has.Seq == at.Seq {
		return nil
	}
	return x.settle(ctx, writers.DirtyInterval{From: at, Upto: at})
}

func (x *session) copyShared(ctx context.Context, state archive.SharedState) error {
	plan, err := restore.PlanShared(ctx, x.a, state)
	if err != nil {
		return err
	}
	work := x.v.BeginWork("standby copy", plan.Base.Size)
	defer work.End()
	if err := clock.Take(ctx, x.patches); err != nil {
		return err
	}
	defer func() { <-x.patches }()
	if err := x.pinPlan(ctx, plan); err != nil {
		return err
	}
	bytes, err := plan.DataBytes(ctx)
	if err != nil {
		return err
	}
	if err := x.checkRoom(ctx, min(bytes, x.source.Size)-x.v.DataBytes()); err != nil {
		return err
	}
	if err := x.storeDirtyInterval(ctx, writers.DirtyInterval{}); err != nil {
		return err
	}
	x.copies++
	if err := x.patcher.PatchWhole(ctx, plan, work.Reach); err != nil {
		return err
	}
	return x.patcher.To.Resize(x.source.Size)
}

// visitShared copies a snapshot of such a clone.
func (x *session) visitShared(ctx context.Context, s archive.Snapshot) error {
	if !x.source.SameAs.Covers(s.Number) {
		return errNotYet
	}
	if err := x.followShared(ctx); err != nil {
		return err
	}
	return x.take(ctx, x.copyOf(s))
}

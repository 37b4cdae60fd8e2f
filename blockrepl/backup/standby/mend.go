package standby

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
)

// Comes from: proof.go, with the result of a comparison. Does: stores that result in the standby's state, and replaces
// what differs by the archive's content (rule E4). Goes to: the next comparison, which alone ends a difference.

// differenceKept is how long the status lists a difference of the standby after it was mended.
const differenceKept = 30 * 24 * time.Hour

// actOn stores the result of a comparison, and mends a difference. theirs is the source's present proof.
func (x *session) actOn(ctx context.Context, found *proofResult, theirs *archive.Proof) error {
	if found.snapshot != nil {
		return x.actOnCopy(ctx, found)
	}
	p := proofOf(x.state)
	if len(found.Differing) > 0 {
		x.f.forgetProof()
		d := archive.NewDifference(&p, found.at.Seq, found.Comparison, found.time)
		d.Since = time.Time{} // the standby may have lagged at its last proof, so that time says nothing about the source's moments
		p.Differences = archive.WithDifference(p.Differences, d)
		if err := x.storeProof(ctx, p); err != nil {
			return err
		}
		return x.mend(ctx, found.Differing, theirs)
	}
	p.Differences = archive.WithRepair(p.Differences, "", found.at.Seq, found.time)
	p.Time = found.time
	p.SourceMended = lastMended(found.against.Proof).Mended
	p.Number = uint64(found.at.Seq)
	p.UncheckedBytes = found.UncheckedBytes
	if err := x.storeProof(ctx, p); err != nil {
		return err
	}
	x.f.mu.Lock()
	defer x.f.mu.Unlock()
	x.f.proof.equal = found
	return nil
}

// actOnCopy is actOn for the copy of a snapshot. It marks a wrong copy, so that the next round copies the snapshot again.
func (x *session) actOnCopy(ctx context.Context, found *proofResult) error {
	s := *found.snapshot
	taken := s.Time.UnixNano()
	have, there := x.find(s.Name)
	if !there || have.Time != taken {
		return nil
	}
	p := proofOf(x.state)
	if len(found.Differing) > 0 {
		p.Differences = archive.WithDifference(p.Differences, archive.SnapshotDifference(s, found.Comparison, found.time))
		if err := x.storeProof(ctx, p); err != nil || x.state.Source.Removed { // the snapshots of a removed source are not copied again
			return err
		}
		if found.irreplaceable != nil { // a copy with some wrong blocks is better than none
			return nil
		}
		plan, err := restore.PlanSnapshot(ctx, x.a, s)
		if err != nil {
			return err
		}
		if err := x.checkRoomForBase(ctx, plan); err != nil {
			return err
		}
		delete(x.f.visits, visit{s.Name, taken, x.state.Began})
		x.f.wrongCopies = append(slices.DeleteFunc(x.named(), func(b snapshot.Snapshot) bool { return !x.isWrong(b) }), have)
		return nil
	}
	p.Differences = archive.WithRepair(p.Differences, s.Name, s.Number, found.time)
	if err := x.storeProof(ctx, p); err != nil {
		return err
	}
	x.f.mu.Lock()
	defer x.f.mu.Unlock()
	proven := map[int64]bool{taken: true}
	maps.Copy(proven, x.f.proof.copies)
	x.f.proof.copies = proven
	return nil
}

// isWrong reports whether the copy b waits to be replaced. It stays until the standby can take the right one.
func (x *session) isWrong(b snapshot.Snapshot) bool {
	return slices.ContainsFunc(x.f.wrongCopies, b.Same)
}

// forgetExpired drops the old differences, and those of snapshots that the source has removed.
func (x *session) forgetExpired(ctx context.Context) error {
	p := proofOf(x.state)
	left := archive.WithoutExpired(p.Differences, x.source.Snapshots, x.server.Wall().Add(-differenceKept))
	if len(left) == len(p.Differences) {
		return nil
	}
	p.Differences = left
	return x.storeProof(ctx, p)
}

func (x *session) storeProof(ctx context.Context, p client.Proof) error {
	encoded, err := json.Marshal(p)
	if err != nil {
		return err
	}
	notes := uploader.ProofNotes("the standby", proofOf(x.state).Differences, p.Differences)
	if err := x.commit(ctx, writers.NoCommand, func(s *writers.Standby) { s.Proof = encoded }); err != nil {
		return err
	}
	for _, n := range notes {
		x.v.PostNote(n)
	}
	return nil
}

// mend makes some ranges equal to what the proven archive holds at the standby's position.
func (x *session) mend(ctx context.Context, ranges []int64, theirs *archive.Proof) error {
	has := dirtyIntervalOf(x.state)
	plan, err := restore.PlanProven(ctx, x.a, theirs, has.From.Pos())
	if errors.Is(err, archive.ErrUnproven) || errors.Is(err, restore.ErrOtherHistory) {
		return nil // the next comparison finds the difference again
	}
	if err != nil {
		return err
	}
	work := x.v.BeginWork("standby copy", int64(len(ranges))*sums.RangeBytes)
	defer work.End()
	if err := clock.Take(ctx, x.patches); err != nil {
		return err
	}
	defer func() { <-x.patches }()
	if err := x.checkRoomForBase(ctx, plan); err != nil {
		return err
	}
	if err := x.pinPlan(ctx, plan); err != nil {
		return err
	}
	view, err := plan.OpenAlone(ctx)
	if err != nil {
		return err
	}
	defer view.Close()
	// A half-mended standby is no state of the source. After an interruption the follower copies the whole base.
	if err := x.storeDirtyInterval(ctx, writers.DirtyInterval{}); err != nil {
		return err
	}
	for done, i := range ranges {
		if err := x.mendRange(ctx, view, i); err != nil {
			return err
		}
		work.Reach(int64(done) * sums.RangeBytes)
	}
	return x.settle(ctx, has)
}

// mendRange writes the blocks of one range in which the standby differs from view.
func (x *session) mendRange(ctx context.Context, view *restore.View, i int64) error {
	to := x.patcher.To
	within := archive.RangeExtent(i, to.Size())
	want := make([]byte, within.Len())
	have := make([]byte, within.Len())
	archived := archive.RangeExtent(i, min(view.Size(), to.Size())) // a larger standby ends in zeroes
	if err := view.ReadAt(ctx, want[:archived.Len()], archived.Lo); err != nil {
		return err
	}
	zero, unread := to.Read(ctx, have, within.Lo) // a damaged range is replaced whole
	if zero {
		clear(have)
	}
	for b, same := range blockrun.Equal(want, have, 0, sums.BlockBytes) {
		if same && unread == nil {
			continue
		}
		if err := x.content.Write(want[b.Lo:b.Hi], within.Lo+b.Lo); err != nil { // it turns zeroes into holes
			return err
		}
	}
	return nil
}

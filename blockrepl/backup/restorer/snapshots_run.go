package restorer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restore.go, with a plan from snapshots_plan.go. Does: takes a partial volume through the states of its
// snapshots, oldest first, and takes each snapshot again. Goes to: the volume's log, through snapshots_steps.go.
//
// Each stage is a fill of its own (rule H2), and one record both ends that fill and takes the snapshot. So the states in
// between are no moments, and a snapshot is whole.
//
// The snapshots are the progress. A later run, at any member, keeps those that begin its own plan, takes the content back
// to the last of them, and continues there. Within the first stage, which is the longest, it uses a note in the roster.

// withSnapshotsNote is the value of roster.KeyRestoring in a volume that was completely restored with its snapshots.
const withSnapshotsNote = "with-snapshots"

// hasRestoredSnapshots reports whether v is a partial volume to which a restore has given snapshots.
func hasRestoredSnapshots(v *volume.Volume) bool {
	return resumable(v) && slices.ContainsFunc(v.PointInTime().Snapshots(), func(b snapshot.Snapshot) bool { return b.Source != 0 })
}

// checkSnapshotsOf refuses a restore that would leave the snapshots of another restore in v, or cannot add its own.
func checkSnapshotsOf(v *volume.Volume, earlier *populate.Job, plan *planned) error {
	switch {
	case len(plan.snapshotStages()) > 0 && !resumable(v):
		return fault.Because(client.CauseExists, fmt.Errorf("%w: volume %s exists, and only a new volume can be restored with snapshots; choose another name", replica.ErrRefused, v.Name()))
	case hasRestoredSnapshots(v) && (plan.series == nil || earlier == nil || earlier.Source != plan.from.Volume):
		return finding.Errorf("%w: volume %s holds an unfinished restore with snapshots; repeat that restore with --with-snapshots; or give it up: %v",
			replica.ErrRefused, v.Name(), finding.Run("volume remove", v.Name()))
	}
	return nil
}

// loadSeries fills the volume with all stages of the plan, and declares the job complete.
func (r *restoration) loadSeries(ctx context.Context) error {
	space := r.server.Storage().NewFill(r.v.UUID(), storage.CopiesInSync(r.v), populate.NeedOf(r.ignoreSpace))
	defer space.Release(ctx)
	if err := space.ReserveForSnapshots(ctx, r.plan.cost.Old); err != nil {
		return populate.ExplainLack(err)
	}
	if _, err := populate.CheckOverwrite(ctx, r.v); err != nil {
		return err
	}
	earlier, err := r.takeOver(ctx)
	if err != nil {
		return err
	}
	if err := r.loadStages(ctx, earlier); err != nil {
		return populate.Incomplete(r.v, err)
	}
	return populate.LastStepFailed(r.v, populate.Complete(ctx, r.v, r.job.ID))
}

func (r *restoration) loadStages(ctx context.Context, earlier *populate.Job) error {
	series := r.plan.series
	kept, err := r.keepSnapshots(ctx)
	if err != nil {
		return err
	}
	r.report.Resumed = len(kept) > 0 || r.resumeFirstStage(earlier)
	if err := r.noteStart(ctx); err != nil {
		return err
	}
	work := r.v.BeginWork("restore", r.report.ReadBytes)
	defer work.End()
	wrote := func(bytes int) {
		r.report.WrittenBytes += int64(bytes)
		work.Reach(min(r.report.WrittenBytes, r.report.ReadBytes))
	}
	for i := len(kept); i < len(series); i++ {
		stage := series[i]
		stage.Waits = work.Wait
		err := r.loadStage(ctx, stage, wrote, func(to *growingContent) (end archive.TimedPos, err error) {
			if i == 0 {
				return r.writeFirstStage(ctx, to)
			}
			if i == len(kept) {
				if err := r.revert(ctx, to, kept[i-1]); err != nil {
					return end, err
				}
			}
			return stage.Advance(ctx, series[i-1], to)
		})
		if err != nil {
			return fmt.Errorf("restore %s from %s: %w", cmp.Or(stage.Snapshot.Name, "the last state"), r.report.From, err)
		}
	}
	return r.checkKept(ctx)
}

func isCopyOf(s archive.Snapshot) func(client.Snapshot) bool {
	return func(b client.Snapshot) bool { return b.Name == s.Name && b.Time.Equal(s.Time) }
}

// keptStages returns the volume's snapshots that stand for the first stages, without a gap.
func keptStages(stages restore.Series, have []client.Snapshot) (kept []client.Snapshot) {
	for _, stage := range stages {
		i := slices.IndexFunc(have, isCopyOf(stage.Snapshot))
		if i < 0 {
			break
		}
		kept, have = append(kept, have[i]), have[i+1:]
	}
	return kept
}

// keepSnapshots returns the snapshots of earlier runs with which this run can continue. It gives them the holds that the
// archive shows now, and removes the other named snapshots.
func (r *restoration) keepSnapshots(ctx context.Context) ([]client.Snapshot, error) {
	if _, err := r.v.Confirm(ctx); err != nil {
		return nil, err
	}
	list := r.v.PointInTime().AllSnapshots(ctx)
	if err := pointintime.CheckAdminHolds(ctx, r.v.Name(), pointintime.WithMissing(list).Snapshots...); err != nil {
		return nil, err
	}
	kept := keptStages(r.plan.snapshotStages(), list.Snapshots)
	for _, b := range slices.Concat(list.Snapshots, list.Missing) {
		var err error
		switch i := slices.IndexFunc(kept, func(o client.Snapshot) bool { return o.Name == b.Name }); {
		case i < 0 && !b.Automatic:
			err = r.commitMark(ctx, writers.Snapshot{Name: b.Name, Remove: true}.Mark())
		case i >= 0 && b.Held != r.plan.series[i].Snapshot.Held:
			err = r.commitMark(ctx, writers.ChangeHold(b.Name, !b.Held, r.plan.series[i].Snapshot.AdminHeld && pointintime.HoldsAsAdmin(ctx)))
		}
		if err != nil {
			return nil, err
		}
	}
	return kept, nil
}

// resumeFirstStage continues the first stage where the earlier job has stopped. That job must not have got beyond the
// stage, which shows in the fill that is still open.
func (r *restoration) resumeFirstStage(earlier *populate.Job) bool {
	fill := r.v.Fills().Now()
	return earlier != nil && fill.IsOpen() && fill.Began <= earlier.Gen && r.resume(earlier)
}

func (r *restoration) writeFirstStage(ctx context.Context, to *growingContent) (archive.TimedPos, error) {
	if !r.report.Resumed {
		if err := to.Zero(0, to.Size()); err != nil {
			return archive.TimedPos{}, err
		}
	}
	stepped := r.noteNowAndThen(ctx, to.Flush)
	return r.plan.series[0].Restore(ctx, to, func(int) { stepped() })
}

// revert takes the content back to the volume's own snapshot b.
func (r *restoration) revert(ctx context.Context, to *growingContent, b client.Snapshot) error {
	old, err := r.v.PointInTime().OpenSnapshot(ctx, b)
	if err != nil {
		return err
	}
	defer old.Close()
	for x, err := range old.Changed(ctx) {
		if err == nil {
			err = to.CopyOld(ctx, old, x)
		}
		if err != nil {
			return fmt.Errorf("go back to snapshot %s: %w", b.Name, err)
		}
	}
	if grown := to.Size() - b.SizeBytes; grown > 0 {
		return to.Zero(b.SizeBytes, grown)
	}
	return nil
}

// loadStage runs write within a fill, and then takes the stage's snapshot. The fill of the last stage stays open.
func (r *restoration) loadStage(ctx context.Context, stage *restore.Stage, wrote func(int), write func(*growingContent) (archive.TimedPos, error)) error {
	if err := r.commitMark(ctx, writers.BeginLoad()); err != nil {
		return err
	}
	conn, err := populate.AttachJob(ctx, r.v, r.job.ID)
	if err != nil {
		return err
	}
	defer conn.Close()
	to := &growingContent{populate.NewContent(ctx, conn), ctx, conn, r, wrote}
	end, err := write(to)
	if err = cmp.Or(err, to.Flush()); err != nil {
		return err
	}
	r.plan.describe(r.report, end, to.Size())
	s := stage.Snapshot
	if err := to.Resize(cmp.Or(s.Size, r.report.VolumeBytes)); err != nil || s.Name == "" {
		return err
	}
	writer, err := conn.Generation(ctx)
	if err != nil || writer == 0 {
		return cmp.Or(err, volume.ErrAborted)
	}
	s.AdminHeld = s.AdminHeld && pointintime.HoldsAsAdmin(ctx) // an operator must be able to remove what they have restored
	return r.commitMark(ctx, markOfSnapshot(s, writer, r.server.Wall()))
}

// markOfSnapshot returns the mark that takes s again, and ends the fill of the attachment writer.
func markOfSnapshot(s archive.Snapshot, writer record.Seq, now time.Time) writers.Command {
	b := writers.Snapshot{Name: s.Name, Hold: s.Held, AdminHold: s.AdminHeld, Source: s.Number, Taken: s.Time.UnixNano()}.EndingLoad(writer)
	if !s.Expires.IsZero() {
		b.Keep = max(1, s.Expires.Sub(now))
	}
	return b
}

// checkKept returns an error if the volume lacks one of the planned snapshots.
func (r *restoration) checkKept(ctx context.Context) error {
	if _, err := r.v.Confirm(ctx); err != nil {
		return err
	}
	have := r.v.PointInTime().AllSnapshots(ctx).Snapshots
	for _, stage := range r.plan.snapshotStages() {
		if s := stage.Snapshot; !slices.ContainsFunc(have, isCopyOf(s)) && !isExpired(s, r.server.Wall()) {
			return finding.Errorf("no server has kept snapshot %s; for the cause see `%v`", s.Name, finding.Run("events", r.v.Name()))
		}
	}
	return nil
}

// growingContent is the restore.Content of a restore with snapshots. The volume grows as its original did, so that each
// snapshot has its own size.
type growingContent struct {
	*populate.Content
	ctx   context.Context // the connection's context
	conn  *volume.Conn
	r     *restoration
	wrote func(bytes int)
}

func (g *growingContent) Write(p []byte, off int64) error {
	g.wrote(len(p))
	return g.Content.Write(p, off)
}

func (g *growingContent) Size() int64 { return g.r.v.State().Size }

func (g *growingContent) Resize(size int64) error {
	if size > g.Size() {
		if err := hereOrAtMaster(g.ctx, g.r, growStep, g.r.serveGrow, growRequest{g.r.job.ID, size}); err != nil {
			return fmt.Errorf("grow to %d bytes: %w", size, err)
		}
	}
	_, err := g.conn.SizeNow(g.ctx) // waits until the resize is applied
	return err
}

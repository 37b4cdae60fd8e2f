package restorer

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package browse. Does: plans the reading of a backup with the code that plans a restore, so that both give
// the same bytes. Goes to: restore.Plan.Open.

// Reading is the plan of a backup that is opened instead of restored.
type Reading struct {
	*restore.Plan
	// Snapshot is the name of the snapshot that the plan reads, or "".
	Snapshot string
	// Remarks say in English why the state may not be the one that the user expects.
	Remarks []string

	planned *planned
}

// ProjectID returns the project that the archive records for the volume.
func (r *Reading) ProjectID() string { return r.planned.from.ProjectID }

// State returns the archived volume, and its moment that the plan shows.
func (r *Reading) State(ctx context.Context) (record.VolumeID, archive.TimedPos, error) {
	last, err := r.Last(ctx)
	return r.planned.from.Volume, r.planned.moment(last), err
}

// Open is like restore.Plan.Open, but a clone has its own size, which may exceed that of its origin.
func (r *Reading) Open(ctx context.Context, cache *restore.ViewCache) (*restore.View, error) {
	view, err := r.Plan.Open(ctx, cache)
	if err == nil && r.planned.ofClone != nil {
		view.Grow(r.planned.size)
	}
	return view, err
}

// PlanReading plans the state that a restore of the archived volume name would give at the moment at, or the newest
// state if at is "". It avoids the long listings of the archive, so unlike a restore it may not notice that objects are
// missing. asOf is as in client.ArchivePlace.
func PlanReading(ctx context.Context, s *server.Server, name, at string, asOf time.Time) (*Reading, error) {
	return planReading(ctx, s, name, at, asOf, true)
}

// PlanReadingChecked is like PlanReading, but skips a base (full backup) that lacks objects, as a restore does.
func PlanReadingChecked(ctx context.Context, s *server.Server, name, at string, asOf time.Time) (*Reading, error) {
	return planReading(ctx, s, name, at, asOf, false)
}

func planReading(ctx context.Context, s *server.Server, name, at string, asOf time.Time, near bool) (*Reading, error) {
	if _, ok := archive.ParsePosition(at); ok { // a client that reconnects finds its backup by the number alone
		return nil, fmt.Errorf("%w: the state at %s can be restored, but not opened; use `blockrepl backup restore`", server.ErrBadRequest, at)
	}
	q := &client.FromArchiveRequest{To: at, AcceptLoss: true} // AcceptLoss ignores unusable volume options, which a reader does not need
	q.AsOf = asOf
	plan, report, err := planRequest(ctx, s, name, record.VolumeID{}, q, near)
	if err != nil {
		return nil, err
	}
	if plan.loss != nil {
		return nil, plan.loss
	}
	r := &Reading{Plan: plan.Plan, Snapshot: plan.snapshot, Remarks: report.Remarks, planned: plan}
	if report.Unfinished != "" {
		r.Remarks = append(r.Remarks, report.Unfinished)
	}
	return r, nil
}

package restorer

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: snapshots_run.go. Does: changes the snapshots and the size of a partial volume for the job that owns it,
// within the project's quota. Goes to: the volume's log.

var (
	markStep = populate.Step[markRequest, relay.None]("restore-mark")
	growStep = populate.Step[growRequest, relay.None]("restore-grow")
)

type markRequest struct {
	Job  string          `json:"job"`
	Mark writers.Command `json:"mark"`
}

type growRequest struct {
	Job       string `json:"job"`
	SizeBytes int64  `json:"size_bytes"`
}

// hereOrAtMaster runs a step on this server, or on the master if a quota demands that. It does not always ask the master,
// because only links with TLS carry the step.
func hereOrAtMaster[Request any](ctx context.Context, r *restoration, rt relay.Route[Request, relay.None],
	serve func(context.Context, *volume.Volume, Request) (relay.None, error), q Request) error {
	_, err := serve(ctx, r.v, q)
	if master, elsewhere := errors.AsType[*replica.ElsewhereError](err); elsewhere {
		_, err = rt.On(r.v.Name(), r.v.UUID()).Command(ctx, r.server.Relay, master.Server, q)
	}
	return err
}

func (r *restoration) commitMark(ctx context.Context, b writers.Command) error {
	return hereOrAtMaster(ctx, r, markStep, r.serveMark, markRequest{r.job.ID, b})
}

// serveMark commits a mark for a job. The master refuses it if anybody has attached since the check of the owner, so a
// job that was cut off cannot take a snapshot of its successor's writes.
func (s *Service) serveMark(ctx context.Context, v *volume.Volume, q markRequest) (none relay.None, err error) {
	precondition, err := v.Confirm(ctx)
	if err != nil {
		return none, err
	}
	precondition.Unused = true
	table, err := v.Writers(ctx)
	if err != nil {
		return none, err
	}
	if _, err := populate.OwnedBy(v, table, q.Job); err != nil {
		return none, err
	}
	b := q.Mark
	if b.Name == "" {
		return none, v.CommitChecked(ctx, b, &precondition)
	}
	change := volume.QuotaChange{RemovesSnapshot: true}
	if !b.Remove {
		if b.Load == nil || b.Load.Writer != table[volume.InitIdentity] { // the mark would not end the fill
			return none, volume.ErrAborted
		}
		change = volume.QuotaChange{Snapshot: b.Name}
	}
	grant, err := s.server.Host().Quotas.Grant(ctx, v, change)
	if err != nil {
		return none, err
	}
	defer grant.End(ctx)
	return none, v.CommitChecked(ctx, b, precondition.For(b.Name))
}

// serveGrow enlarges the volume of a job. It ignores the free space, because the job has reserved the space for its data.
func (s *Service) serveGrow(ctx context.Context, v *volume.Volume, q growRequest) (none relay.None, err error) {
	table, err := v.Writers(ctx)
	if err == nil {
		_, err = populate.OwnedBy(v, table, q.Job)
	}
	if err == nil {
		_, err = s.resize(ctx, v, client.ResizeRequest{SizeBytes: q.SizeBytes, IgnoreSpace: true})
	}
	return none, err
}

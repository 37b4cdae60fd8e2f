package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a program. Does: calls a clone or a rollback in the background, so that it outlives the request. Goes to:
// job_table.go, which keeps the result for GET /v1/jobs/{id}.

// jobStartWait is how long a request waits for its new job, so that short work and most refusals need no second request.
const jobStartWait = 2 * time.Second

// jobRoute asks a server for one of its jobs.
var jobRoute = relay.Route[string, jobState]{Path: "/peer/volume-job"}

func (s *service) startClone(ctx context.Context, in *operation.Input, q client.CloneRequest) (client.VolumeJob, error) {
	return s.startJob(ctx, in.Target, q.To, func(ctx context.Context, id string, at operation.At) (client.VolumeJob, error) {
		watch := cloneWatch{progress: func(_ client.CloneReport, work client.WorkStatus) { s.jobs.setWork(id, work) }}
		at.Path = in.Path
		return operation.Call(context.WithValue(ctx, cloneWatchKey{}, watch), s.host, cloneOp, at, q)
	})
}

// rollBackAsJob starts a job for a rollback whose sender does not wait.
func (s *service) rollBackAsJob(ctx context.Context, in *operation.Input, next operation.Run) (any, error) {
	if in.Has(operation.Wait) {
		return next(ctx, in)
	}
	if in.Undecoded != nil {
		return nil, in.Undecoded
	}
	return s.startJob(ctx, in.Target, in.Target.Name, func(ctx context.Context, _ string, at operation.At) (client.VolumeJob, error) {
		return operation.Call(ctx, s.host, rollbackOp, at, *in.Body.(*client.RollbackRequest))
	})
}

func (s *service) rollBack(ctx context.Context, v *volume.Volume, q client.RollbackRequest) (client.VolumeJob, error) {
	r, err := s.populate.RollBack(ctx, v, q)
	if err == nil {
		err = operation.FailureIn(r, q.DryRun)
	}
	return client.VolumeJob{Done: true, Rollback: &r}, err
}

// startJob runs do for the sender in ctx, until it returns or the server stops. into names the volume that it writes.
func (s *service) startJob(ctx context.Context, t operation.Target, into string, do func(ctx context.Context, id string, at operation.At) (client.VolumeJob, error)) (none client.VolumeJob, err error) {
	found, err := s.locate(ctx, t)
	if err != nil {
		return none, err
	}
	at := operation.At{Volume: cmp.Or(found.Name, t.Name), ID: found.ID, Query: operation.Flags(map[operation.Parameter]bool{operation.Wait: true})}
	id := fmt.Sprintf("%016x-%s", rand.Uint64(), s.host.Server.ID())
	sender, _ := access.From(ctx)
	state := jobState{Job: client.VolumeJob{ID: id}, team: sender.Team(), Volume: at.Volume, VolumeID: at.ID}
	if !s.host.Server.Scope(ctx).HasVolume(at.Volume, at.ID) { // the clone of a template is the business of the cloning team
		state.Volume, state.VolumeID = into, record.VolumeID{}
	}
	if err := s.jobs.add(state); err != nil {
		return none, err
	}
	ended := make(chan struct{})
	end := func(result client.VolumeJob, err error) {
		s.jobs.end(id, result, err)
		close(ended)
	}
	started := s.host.Server.Host().Jobs.Go(func(running context.Context) {
		ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(running, cancel)()
		end(do(ctx, id, at))
	})
	if !started {
		end(none, operation.Unavailable(fmt.Errorf("server %s is stopping; ask another", s.host.Server.ID())))
	}
	select {
	case <-ended:
	case <-time.After(jobStartWait):
	}
	j := s.jobs.get(id)
	return j.answer()
}

// getJob asks the server that the job's id names. Its own failures have an unknown outcome, because a refusal would
// mean that the job has changed nothing.
func (s *service) getJob(ctx context.Context, in *operation.Input) (none client.VolumeJob, err error) {
	id := in.Path["id"]
	_, name, _ := strings.Cut(id, "-")
	owner, err := record.ParseServerID(name)
	if err != nil {
		return none, invalid("%.80q is not the id of a clone or a rollback", id)
	}
	j, err := jobRoute.Within(statusWait).Call(ctx, s.host.Server.Relay, owner, id)
	if err != nil {
		return none, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: ask server %s for its job: %v", replica.ErrUnknown, owner, err))
	}
	if j.Job.ID == "" || !s.host.Server.Scope(ctx).HasVolume(j.Volume, j.VolumeID) {
		return none, fault.Because(client.CauseState, finding.Errorf("%w: server %s does not know this job, perhaps because it has restarted; see `%v`", replica.ErrUnknown, owner, finding.Run("status")))
	}
	return j.answer()
}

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
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a program. Does: calls a clone or a rollback in the background, so that it outlives the request. Goes to:
// job_table.go, which keeps the result for GET /v1/jobs/{id}.

const (
	clonesPattern    = "POST " + volumePath + "/clones"
	rollbacksPattern = "POST " + volumePath + "/rollbacks"

	// jobStartWait is how long a request waits for its new job, so that short work and most refusals need no second request.
	jobStartWait = 2 * time.Second
)

// jobRoute asks a server for one of its jobs.
var jobRoute = relay.Route[string, jobState]{Path: "/peer/volume-job"}

func (s *service) startClone(ctx context.Context, in *operation.Input, q client.CloneRequest) (client.VolumeJob, error) {
	if err := checkNewName(q.To); err != nil {
		return client.VolumeJob{}, err
	}
	return s.startJob(ctx, in.Target, q.To, func(ctx context.Context, at operation.At) (client.VolumeJob, error) {
		r, err := operation.Call(ctx, s.host, cloneOp, at, q)
		return client.VolumeJob{Clone: &r}, err
	})
}

func (s *service) startRollback(ctx context.Context, in *operation.Input, q client.RollbackRequest) (client.VolumeJob, error) {
	return s.startJob(ctx, in.Target, in.Target.Name, func(ctx context.Context, at operation.At) (client.VolumeJob, error) {
		r, err := call(ctx, s, rollbackOp, at, q)
		if err == nil && !r.Done && !q.DryRun {
			err = fmt.Errorf("%w: the rollback of %s has begun, but has not finished; the master keeps trying, see `blockrepl status %[2]s`", replica.ErrIncomplete, r.Volume)
		}
		return client.VolumeJob{Rollback: &r}, err
	})
}

// jobKey is the key of a job's id in the job's context.
type jobKey struct{}

// startJob runs do for the sender in ctx, until it returns or the server stops. into names the volume that it writes.
func (s *service) startJob(ctx context.Context, t operation.Target, into string, do func(context.Context, operation.At) (client.VolumeJob, error)) (none client.VolumeJob, err error) {
	found, err := s.locate(ctx, t)
	if err != nil {
		return none, err
	}
	at := operation.At{Volume: cmp.Or(found.Name, t.Name), ID: found.ID}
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
		s.jobs.end(id, result, orState(err))
		close(ended)
	}
	started := s.host.Server.Host().Jobs.Go(func(running context.Context) {
		ctx, cancel := context.WithCancel(context.WithValue(context.WithoutCancel(ctx), jobKey{}, id))
		defer cancel()
		defer context.AfterFunc(running, cancel)()
		end(do(ctx, at))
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
		return none, fault.Because(client.CauseState, fmt.Errorf("%w: server %s does not know this job, perhaps because it has restarted; see `blockrepl status`", replica.ErrUnknown, owner))
	}
	return j.answer()
}

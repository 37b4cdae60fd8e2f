package volumeops

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: POST /v1/volumes/{name}/clones. Does: streams a clone's progress, or starts a job. Goes to: package populate.

// growWait bounds the resize with which a larger clone ends.
const growWait = time.Minute

// cloneWatch follows a clone, as a value of the context.
type cloneWatch struct {
	progress func(client.CloneReport, client.WorkStatus)
	streams  bool // the answer is one client.CloneUpdate per line
}

type cloneWatchKey struct{}

// cloneHandler returns the Handler of a clone, which streams the progress if it has come over HTTP.
func (s *service) cloneHandler() operation.Handler {
	h := operation.Resource(s.clone).Or(operation.TypeOf[client.CloneUpdate]())
	h.Answer = operation.TypeOf[client.VolumeJob]()
	h.Serve = func(w http.ResponseWriter, r *http.Request) {
		watch := cloneWatch{streams: true, progress: func(report client.CloneReport, work client.WorkStatus) {
			operation.Answer(w, client.CloneUpdate{CloneReport: report, Work: &work})
			_ = http.NewResponseController(w).Flush() // if the client has gone, the context ends
		}}
		s.host.Serve(w, r.WithContext(context.WithValue(r.Context(), cloneWatchKey{}, watch)), operation.InputOf(r.Context()).Route.Handler)
	}
	return h
}

// clone runs a whole clone, or starts a job that does.
func (s *service) clone(ctx context.Context, in *operation.Input, q client.CloneRequest) (any, error) {
	if !in.Has(operation.Wait) {
		return s.startClone(ctx, in, q)
	}
	if given := option.Values(q.Options).With(option.Of(&q)); given.Check() == nil { // package populate refuses the others
		if err := s.checkEntering(ctx, newMember(given.Stored().Settings)); err != nil {
			return nil, err
		}
	}
	watch := ctx.Value(cloneWatchKey{}).(cloneWatch)
	report, err := s.populate.Clone(ctx, populate.CloneSource{Name: in.Target.Name, ID: in.Target.ID, Server: in.Path["server"]}, q, watch.progress)
	if err == nil && !q.DryRun && q.SizeBytes > report.Snapshot.SizeBytes {
		err = s.growClone(ctx, &q)
	}
	failed, hasBegun := errors.AsType[*client.CloneError](err)
	switch {
	case hasBegun && watch.streams:
		in.Failure = failureOfClone(failed)
		return client.CloneUpdate{CloneReport: report, Copied: failed.Copied, Failure: &operation.FailureOf(failed.Err).Body}, nil
	case hasBegun:
		return nil, failureOfClone(failed)
	case err != nil:
		s.host.Log.Warn(operation.FailureMessage(err), "command", in.Route.Name, "volume", in.Target.Name, "err", err)
		return nil, err
	case !q.DryRun:
		s.host.Server.Emit(client.StateChange{Volume: report.Volume, Kind: client.EventCloned, Text: "the volume is a clone of " + report.Source + "@" + report.Snapshot.Name,
			Args: map[string]string{"source": report.Source, "bookmark": report.Snapshot.Name}})
	}
	if watch.streams {
		return client.CloneUpdate{CloneReport: report}, nil
	}
	return client.VolumeJob{Done: true, Clone: &report}, nil
}

// growClone gives a finished clone the size that q asks for.
func (s *service) growClone(ctx context.Context, q *client.CloneRequest) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), growWait) // even if ctx has ended, because repeating the command would not help
	defer cancel()
	_, err := operation.Volumes{Host: s.host}.Resize(ctx, q.To, client.ResizeRequest{SizeBytes: q.SizeBytes, IgnoreSpace: q.IgnoreSpace, NoMajority: q.NoMajority})
	if err != nil {
		return &client.CloneError{Err: finding.Errorf("%w: volume %s is complete, but may still have the size of the snapshot: %v; type: %v",
			replica.ErrIncomplete, q.To, err, finding.Run("volume resize", q.To, units.Exact(q.SizeBytes)))}
	}
	return nil
}

// failureOfClone returns the failure of a clone that has left a partial volume, and therefore was not refused.
func failureOfClone(failed *client.CloneError) *client.CommandError {
	_, cause := operation.Classify(failed.Err)
	if client.OutcomeOf(&cause) == client.OutcomeUnknown {
		return &client.CommandError{Text: failed.Error(), Code: client.CodeTimeout, Cause: cause.Cause, FlagAdvice: cause.FlagAdvice}
	}
	return &client.CommandError{Text: failed.Error(), Code: client.CodeIncomplete, Cause: cause.Cause, FlagAdvice: cause.FlagAdvice}
}

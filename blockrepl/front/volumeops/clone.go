package volumeops

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the volume clone command. Does: streams a clone's progress, and serves the steps that a program may
// request by itself. Goes to: package populate.

// serveClone runs a whole clone if the request has the parameter "wait", and otherwise its first step.
func (s *service) serveClone(w http.ResponseWriter, r *http.Request) {
	// Stream the progress only if the request was not forwarded, because the answer to a forwarded request is buffered.
	if q := r.URL.Query(); q.Has("wait") && !q.Has(relay.Passed) {
		s.clone(w, r)
	} else {
		s.host.Serve(w, r, step(s, s.populate.CreatePartial))
	}
}

// serveCloneAt is like serveClone, but runs the first step on the server that the path names.
func (s *service) serveCloneAt(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("wait") { // the clone runs here, and only its first step is relayed
		s.clone(w, r)
		return
	}
	r.SetPathValue("path", "volumes/"+r.PathValue("name")+"/clone")
	s.host.PassOn(w, r)
}

// step returns the Handler for one step of a clone. It runs the step on this server, or forwards it to a server that
// has the volume.
func step[Body, Report any](s *service, do func(context.Context, *volume.Volume, Body) (Report, error)) operation.Handler {
	return operation.AboutVolume(func(ctx context.Context, t operation.Target, q Body) (none Report, err error) {
		v, err := s.host.MustBeLocal(t)
		if err != nil {
			return none, cmp.Or(s.host.Server.Lifecycle().WhyMissing(ctx, t.Name, t.ID), err)
		}
		return do(ctx, v, q)
	}, s.host.IsLocal)
}

// clone runs a whole clone and streams its progress, one client.CloneUpdate per line.
func (s *service) clone(w http.ResponseWriter, r *http.Request) {
	var q client.CloneRequest
	if err := operation.ReadBody(http.MaxBytesReader(w, r.Body, operation.BodyMax), &q); err != nil {
		operation.Refuse(w, err)
		return
	}
	t := operation.InputOf(r.Context()).Target
	from := populate.CloneSource{Name: t.Name, ID: t.ID, Server: r.PathValue("server"), Replace: r.URL.Query().Has("replace")}
	report, err := s.populate.Clone(r.Context(), from, q, func(report client.CloneReport, work client.WorkStatus) {
		operation.Answer(w, client.CloneUpdate{CloneReport: report, Work: &work})
		_ = http.NewResponseController(w).Flush() // if the client has gone, the context ends
	})
	last := client.CloneUpdate{CloneReport: report}
	if failed, ok := errors.AsType[*client.CloneError](err); ok {
		_, e := operation.Classify(failed.Err)
		last.Copied = failed.Copied
		last.Failure = &e
		operation.InputOf(r.Context()).Failure = failureOfClone(failed)
	} else if err != nil {
		operation.Refuse(w, err)
		return
	}
	operation.Answer(w, last)
}

// cloneWhole runs a whole clone. If ctx belongs to a job, that job gets the progress.
func (s *service) cloneWhole(ctx context.Context, t operation.Target, q client.CloneRequest) (client.CloneReport, error) {
	report, err := s.populate.Clone(ctx, populate.CloneSource{Name: t.Name, ID: t.ID, Replace: true}, q, func(_ client.CloneReport, work client.WorkStatus) {
		if id, ok := ctx.Value(jobKey{}).(string); ok {
			s.jobs.setWork(id, work)
		}
	})
	if failed, ok := errors.AsType[*client.CloneError](err); ok {
		return report, failureOfClone(failed)
	}
	return report, err
}

// failureOfClone returns the failure of a clone that has left a partial volume, and therefore was not refused.
func failureOfClone(failed *client.CloneError) *client.CommandError {
	_, cause := operation.Classify(failed.Err)
	if client.OutcomeOf(&cause) == client.OutcomeUnknown {
		return &client.CommandError{Text: failed.Error(), Code: client.CodeTimeout, Cause: cause.Cause, FlagAdvice: cause.FlagAdvice}
	}
	return &client.CommandError{Text: failed.Error(), Code: client.CodeIncomplete, Cause: cause.Cause, FlagAdvice: cause.FlagAdvice}
}

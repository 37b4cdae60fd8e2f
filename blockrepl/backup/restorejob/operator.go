package restorejob

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a request of an identity that is limited to projects. Does: makes its job act with that identity's rights,
// and hides the other jobs from it (J7). Goes to: start.go and run.go.

// operatorOf returns the identity in ctx if it is limited to projects, and otherwise nil.
func operatorOf(ctx context.Context) *access.Identity {
	if id, _ := access.From(ctx); id.Limited() {
		return &id
	}
	return nil
}

// actingFor returns the context for the work of the job.
func (o *spec) actingFor(ctx context.Context, self record.ServerID) context.Context {
	if o.Operator != nil {
		return access.With(ctx, *o.Operator)
	}
	ctx = access.With(ctx, access.OfServer(self.String())) // an admin's job is the server's own work
	if o.bringsSettings() {
		return quota.FromArchive(ctx, self)
	}
	return ctx
}

// maySee reports whether reader may know of a job that starter has started. nil stands for an identity that is not
// limited to projects.
func maySee(reader, starter *access.Identity) bool {
	if reader == nil || starter == nil {
		return reader == nil
	}
	return !slices.ContainsFunc(starter.Projects, func(project string) bool { return !reader.Sees(project) })
}

// visibleTo returns those of the jobs that the identity in ctx may know of.
func visibleTo(ctx context.Context, specs []*spec) []*spec {
	reader := operatorOf(ctx)
	return slices.DeleteFunc(specs, func(o *spec) bool { return !maySee(reader, o.Operator) })
}

// Visible returns the ids of the running jobs that the identity in ctx may know of.
func (s *Service) Visible(ctx context.Context) (ids []string) {
	for _, o := range visibleTo(ctx, runningIn(s.server.Directory().Metadata())) {
		ids = append(ids, o.Job)
	}
	return ids
}

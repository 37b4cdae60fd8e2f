package tenancy

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/blockrepl/team/retained"
)

// Comes from: project create and set, and the commands that make a project grow. Does: stores the bound for retained
// data, and asks whether it has room. Goes to: the directory, and package retained.

// nextBound returns the bound of project id after a request, and whether it must be stored. A project that returns with
// its id keeps its bound, because a new one could delete the removed volumes that it has come back for.
func nextBound(t *directory.Metadata, id string, q *client.ProjectRequest, isNew bool, now time.Time) (b directory.ProjectBound, changed bool) {
	b = t.BoundOf(id)
	switch {
	case q.RetainedBytes != nil:
		return directory.ProjectBound{ID: id, Version: versionAfter(b, now), Bytes: *q.RetainedBytes}, true
	case isNew:
		b.Version = 1
	}
	return b, isNew
}

func versionAfter(b directory.ProjectBound, now time.Time) uint64 {
	return max(b.Version+1, uint64(max(0, now.UnixMicro())))
}

// changeWithBound changes an existing project and its bound. A bound that replaces the default is stored before a new
// quota, because the default would otherwise follow a lower quota for a moment, and delete data.
func (s *Service) changeWithBound(ctx context.Context, q *client.ProjectRequest, derive plan) (client.ProjectReport, error) {
	boundFirst := !q.DryRun && q.SizeBytes != nil && q.RetainedBytes != nil && *q.RetainedBytes != client.DefaultRetained
	r, err := s.change(ctx, q.NoMajority, q.DryRun || boundFirst, derive)
	if err == nil {
		err = s.setBound(ctx, &r, q, false)
	}
	if err != nil || !boundFirst {
		return r, err
	}
	if _, err := s.change(ctx, q.NoMajority, false, derive); err != nil {
		return r, fmt.Errorf("%w: project %s has its new bound, but may lack the other changes (%v)", dirsync.ErrStored, r.Name, err)
	}
	return r, nil
}

// setBound stores the bounds that q asks for, and adds them to r.
func (s *Service) setBound(ctx context.Context, r *client.ProjectReport, q *client.ProjectRequest, isNew bool) error {
	b, changed := nextBound(s.dir.Metadata(), r.ID, q, isNew, s.host.Wall())
	r.Retained = b.For(directory.Project{Quota: r.Quota})
	r.Archived = s.dir.Metadata().Archived()[r.ID]
	var entries []directory.Entry
	if changed {
		entries = append(entries, directory.EntryOf(b))
	}
	if q.ArchivedBytes != nil {
		was := s.dir.Metadata().ArchiveBoundOf(r.ID)
		entries = append(entries, directory.EntryOf(directory.ProjectBound{ID: was.ID, Version: versionAfter(was, s.host.Wall()), Bytes: *q.ArchivedBytes}))
		r.Archived.BoundBytes = *q.ArchivedBytes
	}
	if len(entries) > 0 && !q.DryRun {
		// The default needs no majority, because it displaces no other value.
		if err := s.dir.Commit(context.WithoutCancel(ctx), q.NoMajority || q.RetainedBytes == nil && q.ArchivedBytes == nil, entries...); err != nil {
			return finding.Errorf("%w: project %s may lack its new bound (%v); see: %v", dirsync.ErrStored, r.Name, err, finding.Run("project show", r.Name))
		}
		s.dir.Tell(ctx, s.dir.View().Peers().Where(directory.Seen.Linked), entries...)
	}
	retained.Describe(&r.Project, s.Retained.AskAll(ctx)...)
	return nil
}

// checkBound refuses a new snapshot or volume of a project whose snapshots exceed its bound on this server.
func (s *Service) checkBound(ctx context.Context, p directory.Project) error {
	if quota.IsExempt(ctx, s.dir.Metadata(), p) {
		return nil
	}
	return s.Retained.CheckGrowth(p)
}

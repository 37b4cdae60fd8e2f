package tenancy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/blockrepl/team/retained"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
)

// Comes from: project create, set, remove, list and show, on any server. Does: derives the next list of projects, or
// reports the use. Goes to: dirsync.Directory.ChangeProjects.

// namesListedMax bounds the volumes that a refusal names.
const namesListedMax = 5

// plan derives a command's list of projects, and its report, from the metadata.
type plan func(*directory.Metadata) ([]directory.Project, client.ProjectReport, error)

// Create creates a project. If the same project has come from an archive, Create only sets its quota, so that a script
// can create each project after a restore, and at a standby site.
func (s *Service) Create(ctx context.Context, name string, q client.ProjectRequest) (client.ProjectReport, error) {
	id := cmp.Or(q.ID, fmt.Sprintf("%0*x", client.ProjectIDDigits, s.host.Rand()))
	r, err := s.change(ctx, q.NoMajority, q.DryRun, func(t *directory.Metadata) ([]directory.Project, client.ProjectReport, error) {
		if p, found := t.Project(name); found && settings.HasAdoptedQuota(t, p) && describes(&q, p) {
			return s.apply(t, p, &q)
		}
		if other, taken := t.ProjectWithID(id); taken {
			return nil, client.ProjectReport{}, fault.Because(client.CauseExists, fmt.Errorf("%w: project %s has the id %s", replica.ErrRefused, other.Name, id))
		}
		return s.apply(t, directory.Project{ID: id, Name: name}, &q)
	})
	if err == nil {
		err = s.setBound(ctx, &r, &q, q.ID == "" && r.ID == id)
	}
	return r, err
}

// describes reports whether q has the patterns of p, and no other id.
func describes(q *client.ProjectRequest, p directory.Project) bool {
	return cmp.Or(q.ID, p.ID) == p.ID && slices.Equal(slices.Sorted(slices.Values(q.Patterns)), slices.Sorted(slices.Values(p.Patterns)))
}

// Set changes the patterns or the quota of a project.
func (s *Service) Set(ctx context.Context, name string, q client.ProjectRequest) (client.ProjectReport, error) {
	if err := s.checkLowerBound(ctx, name, &q); err != nil {
		return client.ProjectReport{}, err
	}
	if patterns := access.Patterns(q.Patterns); len(patterns) > 0 && patterns.Check() == nil && !q.KeepShares {
		unlock, err := s.LockLeaving(ctx, q.NoMajority, name, func(v *directory.Volume) bool { return !patterns.Owns(v.Name) })
		if err != nil {
			return client.ProjectReport{}, err
		}
		defer unlock()
	}
	if p, found := s.dir.Metadata().Project(name); found && !q.DryRun {
		defer s.ledger.Lock(ctx, p.ID)() // so that no command uses the room that new patterns need
	}
	return s.changeWithBound(ctx, &q, func(t *directory.Metadata) ([]directory.Project, client.ProjectReport, error) {
		p, found := t.Project(name)
		if !found {
			return nil, client.ProjectReport{}, NotFound(name)
		}
		if q.ID != "" && q.ID != p.ID {
			return nil, client.ProjectReport{}, fmt.Errorf("%w: the id of a project cannot change", relay.ErrBadRequest)
		}
		return s.apply(t, p, &q)
	})
}

// Remove removes a project, but none of its volumes.
func (s *Service) Remove(ctx context.Context, name string, q client.RemoveProjectRequest) (client.ProjectReport, error) {
	if q.KeepVolumes && !q.KeepShares {
		unlock, err := s.LockLeaving(ctx, q.NoMajority, name, func(*directory.Volume) bool { return true })
		if err != nil {
			return client.ProjectReport{}, err
		}
		defer unlock()
	}
	return s.change(ctx, q.NoMajority, q.DryRun, func(t *directory.Metadata) (_ []directory.Project, r client.ProjectReport, err error) {
		p, found := t.Project(name)
		if !found {
			return nil, r, NotFound(name)
		}
		volumes := quota.Charged(t, p, s.host.Wall())
		r = client.ProjectReport{Project: describe(t, p, volumes), Left: namesOnlyIn(volumes, nil)}
		if len(volumes) > 0 && !q.KeepVolumes {
			return nil, r, fault.Because(client.CauseInUse, fmt.Errorf("%w: project %s has the volumes %s; remove them first; or, to leave them to the admins, add --keep-volumes",
				replica.ErrRefused, name, units.Some(r.Left, namesListedMax)))
		}
		return directory.WithoutProject(t.Projects(), p.ID), r, nil
	})
}

// NotFound returns the error for a project that does not exist.
func NotFound(name string) error {
	return finding.Errorf("%w: there is no project %.80q; see `%v`", relay.ErrNotFound, name, finding.Run("project list"))
}

func (s *Service) change(ctx context.Context, noMajority, dryRun bool, derive plan) (r client.ProjectReport, err error) {
	next := func(t *directory.Metadata) (list []directory.Project, err error) {
		list, r, err = derive(t)
		return list, err
	}
	if !dryRun {
		err = s.dir.ChangeProjects(ctx, noMajority, s.host.Wall, next)
	} else if err = s.dir.CatchUp(ctx, noMajority); err == nil {
		_, err = next(s.dir.Metadata())
	}
	return r, err
}

// apply returns the list of projects in which was is changed as q asks. It refuses patterns that bring in more than the
// quota allows.
func (s *Service) apply(t *directory.Metadata, was directory.Project, q *client.ProjectRequest) (_ []directory.Project, r client.ProjectReport, err error) {
	if q.RetainedBytes != nil && *q.RetainedBytes < client.DefaultRetained {
		return nil, r, fmt.Errorf("%w: retained_bytes must be a size, 0 for no bound, or -1 for the default", relay.ErrBadRequest)
	}
	if q.ArchivedBytes != nil && *q.ArchivedBytes < 0 {
		return nil, r, fmt.Errorf("%w: archived_bytes must be a size, or 0 for no bound", relay.ErrBadRequest)
	}
	p := was
	if q.Patterns != nil {
		p.Patterns = q.Patterns
	}
	p.Quota = q.AppliedTo(was.Quota)
	if err := cmp.Or(p.Check(), option.Of(&client.SetRequest{IOPS: q.IOPS, BandwidthBytes: q.BandwidthBytes}).Check()); err != nil {
		return nil, r, fmt.Errorf("%w: %w", relay.ErrBadRequest, err)
	}
	if other, taken := t.Project(p.Name); taken && other.ID != p.ID {
		return nil, r, fault.Because(client.CauseExists, fmt.Errorf("%w: there is a project %s already", replica.ErrRefused, p.Name))
	}
	list, err := directory.WithProject(t.Projects(), p)
	if err != nil {
		return nil, r, fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	now := s.host.Wall()
	before := quota.Charged(t, was, now)
	after := quota.Charged(t, p, now)
	r = client.ProjectReport{Project: describe(t, p, after), Entered: namesOnlyIn(after, before), Left: namesOnlyIn(before, after)}
	earlier := quota.Total(before)
	growth := client.ProjectUse{SizeBytes: r.Use.SizeBytes - earlier.SizeBytes, Volumes: r.Use.Volumes - earlier.Volumes, Snapshots: r.Use.Snapshots - earlier.Snapshots}
	if over, refused := errors.AsType[*directory.QuotaError](quota.CheckGrowth(t, p, growth, now)); refused {
		over.Advice = fmt.Sprintf("the patterns bring in %s: narrow the patterns, or give a larger quota with them", units.Some(r.Entered, namesListedMax))
		return nil, r, over
	}
	return list, r, nil
}

// namesOnlyIn returns the names of the volumes in list that other lacks.
func namesOnlyIn(list, other []client.ProjectVolume) (names []string) {
	known := map[string]bool{}
	for _, v := range other {
		known[v.UUID] = true
	}
	for _, v := range list {
		if !known[v.UUID] {
			names = append(names, v.Name)
		}
	}
	return names
}

func describe(t *directory.Metadata, p directory.Project, volumes []client.ProjectVolume) client.Project {
	return client.Project{Name: p.Name, ID: p.ID, Patterns: slices.Clone(p.Patterns), Quota: p.Quota, Use: quota.Total(volumes), Retained: t.BoundOf(p.ID).For(p)}
}

// Known returns the projects whose names pass a test, with their use as this server knows it. It asks nobody, and so
// has only the bound of their retained data.
func (s *Service) Known(wanted func(name string) bool) (list []client.Project) {
	t := s.dir.Metadata()
	projects := slices.DeleteFunc(slices.Clone(t.Projects()), func(p directory.Project) bool { return !wanted(p.Name) })
	archived := t.Archived()
	for i, volumes := range quota.ChargedToEach(t, projects, s.host.Wall()) {
		list = append(list, describe(t, projects[i], volumes))
		list[i].Archived = archived[projects[i].ID]
	}
	return list
}

// List is like Known, but first fetches what this server has missed.
func (s *Service) List(ctx context.Context, wanted func(name string) bool) client.ProjectList {
	incomplete := s.catchUp(ctx)
	list := append([]client.Project{}, s.Known(wanted)...)
	uses := s.Retained.AskAll(ctx)
	for i := range list {
		retained.Describe(&list[i], uses...)
	}
	return client.ProjectList{Projects: list, Incomplete: incomplete}
}

// Show returns a project with its volumes.
func (s *Service) Show(ctx context.Context, name string) (client.ProjectDetail, error) {
	incomplete := s.catchUp(ctx)
	t := s.dir.Metadata()
	p, found := t.Project(name)
	if !found {
		return client.ProjectDetail{}, NotFound(name)
	}
	volumes := quota.Charged(t, p, s.host.Wall())
	described := describe(t, p, volumes)
	described.Archived = t.Archived()[p.ID]
	retained.Describe(&described, s.Retained.AskAll(ctx)...)
	return client.ProjectDetail{Project: described, JoinedIDs: t.OtherIDs(p.ID), Volumes: volumes, Incomplete: incomplete}, nil
}

// catchUp fetches the entries that this server has missed. It returns why the directory may still lack some, or "".
func (s *Service) catchUp(ctx context.Context) (incomplete string) {
	soon, cancel := context.WithTimeout(ctx, s.host.PeerTimeout)
	defer cancel()
	if s.dir.CatchUp(soon, false) == nil {
		return ""
	}
	if few := s.dir.Doubt(ctx); few != nil {
		return few.Reason() + "; " + few.Next()
	}
	return ""
}

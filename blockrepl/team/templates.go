package team

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
)

// Comes from: snapshot publish, unpublish and templates, on any server. Does: changes or reads the list of templates.
// Goes to: the directory, where the access check of a clone finds them.

var holdOp = operation.RefTo[client.SnapshotResource, client.SnapshotResource]("snapshot hold")

func (s *service) templateRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: string(ListTemplates), Action: access.See, Filtered: true,
		Summary: "List the snapshots that are published to the sender's projects.",
		Handler: operation.Get(s.listTemplates),
	}, {
		Name:    "snapshot publish",
		Pattern: string(Publish), Action: access.ManageProjects, Changes: true, Lookup: operation.ConfirmedLookup,
		Summary: "Hold a snapshot, and let the operators of other projects clone it.",
		Handler: operation.AboutVolume(s.publish, nil),
	}, {
		Name:    "snapshot unpublish",
		Pattern: string(Unpublish), Action: access.ManageProjects, Changes: true, Lookup: operation.ConfirmedLookup,
		Summary: "Stop the operators of other projects from cloning a snapshot.",
		Handler: operation.AboutVolume(s.unpublish, nil),
	}}
}

func (s *service) listTemplates(ctx context.Context, _ *operation.Input) (TemplateList, error) {
	dir := s.host.Server.Directory()
	list := TemplateList{Templates: []Template{}}
	soon, cancel := context.WithTimeout(ctx, s.host.Server.Host().PeerTimeout)
	defer cancel()
	if dir.CatchUp(soon, false) != nil {
		list.Incomplete = "this server reaches no majority of the cluster, so it may have missed a change"
	}
	for _, m := range dir.Metadata().TemplatesIn(s.host.Server.Scope(ctx)) {
		list.Templates = append(list.Templates, s.describeTemplate(ctx, m))
	}
	slices.SortFunc(list.Templates, func(a, b Template) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Snapshot, b.Snapshot))
	})
	return list, nil
}

func (s *service) describeTemplate(ctx context.Context, m directory.Template) Template {
	t := s.host.Server.Directory().Metadata()
	v, _ := t.Volume(m.Volume)
	out := Template{Volume: v.Name, Snapshot: m.Snapshot, SizeBytes: m.SizeBytes, Time: m.Time, AllProjects: len(m.Projects) == 0}
	for _, id := range m.Projects {
		if p, found := t.ProjectWithID(id); found && s.host.Server.Scope(ctx).HasProject(p.Name) {
			out.Projects = append(out.Projects, p.Name)
		}
	}
	return out
}

func (s *service) publish(ctx context.Context, target operation.Target, q PublishRequest) (none Template, err error) {
	t, err := s.newestTemplates(ctx, target)
	if err != nil {
		return none, err
	}
	m := directory.Template{Volume: target.ID, Snapshot: q.Snapshot}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(q.Projects))) {
		p, found := t.Project(name)
		if !found {
			return none, tenancy.NotFound(name)
		}
		m.Projects = append(m.Projects, p.ID)
	}
	if _, err := withTemplate(t, m); err != nil {
		return none, err
	}
	at := operation.At{Volume: target.Name, ID: target.ID, Path: map[string]string{"snapshot": q.Snapshot}, Query: operation.Flags(map[operation.Parameter]bool{operation.DryRun: q.DryRun})}
	held, err := operation.Call(ctx, s.host, holdOp, at, client.SnapshotResource{Held: new(true)})
	if err != nil {
		return none, err
	}
	m.Seq, m.SizeBytes, m.Time = held.Seq, held.SizeBytes, held.Time
	if !q.DryRun {
		err = s.changeTemplates(ctx, func(t *directory.Metadata) (directory.TemplateList, error) { return withTemplate(t, m) })
	}
	if err != nil {
		return none, fmt.Errorf("%w: snapshot %s is held, but may not be published; repeat the command: %v", replica.ErrIncomplete, q.Snapshot, err)
	}
	return s.describeTemplate(ctx, m), nil
}

func (s *service) unpublish(ctx context.Context, target operation.Target, q UnpublishRequest) (none Template, err error) {
	t, err := s.newestTemplates(ctx, target)
	if err != nil {
		return none, err
	}
	all := t.TemplateList().Templates
	i := slices.IndexFunc(all, func(m directory.Template) bool { return m.Volume == target.ID && m.Snapshot == q.Snapshot })
	if i < 0 {
		return none, finding.Errorf("%w: volume %s has no published snapshot %.80q; see `%v`", server.ErrNotFound, target.Name, q.Snapshot, finding.Run("snapshot templates"))
	}
	if !q.DryRun {
		err = s.changeTemplates(ctx, func(t *directory.Metadata) (directory.TemplateList, error) { return withoutTemplate(t, all[i]), nil })
	}
	return s.describeTemplate(ctx, all[i]), err
}

// withoutTemplate returns the list of templates without m, and without those of volumes that are deleted for good.
func withoutTemplate(t *directory.Metadata, m directory.Template) directory.TemplateList {
	list := t.TemplateList()
	list.Templates = slices.DeleteFunc(slices.Clone(list.Templates), func(o directory.Template) bool {
		v, _ := t.Volume(o.Volume)
		return o.Volume == m.Volume && o.Snapshot == m.Snapshot || v.State == directory.Gone
	})
	return list
}

// withTemplate returns the list of templates with m, or refuses if the list has no room.
func withTemplate(t *directory.Metadata, m directory.Template) (directory.TemplateList, error) {
	list := withoutTemplate(t, m)
	list.Templates = append(list.Templates, m)
	if err := directory.EntryOf(list).Check(); err != nil {
		return list, fault.Because(client.CauseState, fmt.Errorf("%w: %w; unpublish another snapshot first", replica.ErrRefused, err))
	}
	return list, nil
}

// newestTemplates returns the metadata that a majority has stored. It refuses if the target's templates cannot change now.
func (s *service) newestTemplates(ctx context.Context, target operation.Target) (*directory.Metadata, error) {
	dir := s.host.Server.Directory()
	if dir.CatchUp(ctx, false) != nil {
		return nil, fault.Because(client.CauseUnavailable, finding.Errorf("%w: to change a template, a majority of the servers must answer; see `%v`", replica.ErrRefused, finding.Run("server list")))
	}
	if target.ID.IsZero() {
		return nil, cmp.Or(s.host.Server.Lifecycle().WhyMissing(ctx, target.Name, target.ID), finding.Errorf("%w: there is no volume %.80q; see `%v`", server.ErrNotFound, target.Name, finding.Run("volume list")))
	}
	return dir.Metadata(), nil
}

func (s *service) changeTemplates(ctx context.Context, derive func(*directory.Metadata) (directory.TemplateList, error)) error {
	dir := s.host.Server.Directory()
	defer dir.Lock(ctx, "change the templates")()
	_, err := dirsync.Register[directory.TemplateList]{Directory: dir, Tell: true}.Change(ctx, derive)
	return err
}

package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: rights.go, with a volume that a request names. Does: finds that volume and its project, if the sender is
// limited to projects. Goes to: package access, which decides, and target.go, which leads the handler to the same volume.
//
// A volume that does not exist is reported as access.ErrHidden, just like a foreign one. No lookup may take another
// course because a foreign volume exists, or the sender could tell the two apart.

// checked is the volume that the access check has found for the name in a request's path.
type checked struct {
	done bool            // the sender is limited to projects, so the check has looked the name up
	id   record.VolumeID // zero if the request has a uuid, if the volume has none yet, or if name is set
	name string          // NAME~UUID, if that is how the handler must be told which volume is meant
}

// volumeOf returns the volume that element i of q.Volumes means, with its project.
func (d *API) volumeOf(ctx context.Context, q *Request, i int) (access.Volume, error) {
	n := q.Volumes[i]
	v := access.Volume{Name: cmp.Or(n.Name, n.UUID), New: n.Naming == operation.NewName}
	if !q.Identity.Limited() {
		return v, nil
	}
	if d.server.Lifecycle() == nil {
		return v, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: server %s is starting; try again", replica.ErrRefused, d.server.ID()))
	}
	if i == 0 && q.Cloned != "" {
		if id, ok := d.findTemplate(ctx, n, q.Cloned); ok {
			q.checked = checked{done: true, id: id}
			v.Published = true
			return v, nil
		}
	}
	var found checked
	var project directory.Project
	var err error
	switch {
	case n.Naming == operation.NewName:
		project, err = d.projectOfNewName(ctx, q, n.Name)
	case n.Naming == operation.Removed:
		found.name, project, err = d.findRemoved(ctx, n)
		if err == nil {
			return d.nameOfRestored(ctx, q, found.name)
		}
	case n.UUID != "":
		project, err = d.findByUUID(ctx, n)
	case n.Naming == operation.LivingOrRemoved && strings.Contains(n.Name, "~"):
		found.name, project, err = d.findRemoved(ctx, n)
		if errors.Is(err, access.ErrHidden) {
			found.id, project, err = d.findNamesake(ctx, n.Name, q.Route.Lookup)
		}
	default:
		found.id, project, err = d.findLiving(ctx, n.Name, q.Route.Lookup)
	}
	if i == 0 {
		found.done = true
		q.checked = found
	}
	v.Project = project.Name
	return v, err
}

// findTemplate returns the foreign volume that n names, if that snapshot of it is published to the sender.
func (d *API) findTemplate(ctx context.Context, n operation.Named, snapshot string) (id record.VolumeID, ok bool) {
	dir := d.server.Directory()
	if d.server.Scope(ctx).HasName(n.Name) || !client.ValidName(n.Name) || dir.Refresh(ctx, []directory.Key{directory.TemplatesKey}, n.Name) != nil {
		return id, false // without a majority, the ordinary lookup says that this server cannot know
	}
	t := dir.Metadata()
	for _, m := range t.TemplatesIn(d.server.Scope(ctx)) {
		if v, _ := t.Volume(m.Volume); v.Name == n.Name && m.Snapshot == snapshot && (n.UUID == "" || directory.ParseUUID(n.UUID) == v.ID) {
			return v.ID, true
		}
	}
	return id, false
}

// nameOfRestored returns the name that undeleting the volume NAME~UUID would take. That name may have passed to another
// project, which would then get the volume.
func (d *API) nameOfRestored(ctx context.Context, q *Request, removed string) (access.Volume, error) {
	q.checked = checked{done: true, name: removed}
	name, _, _ := strings.Cut(removed, "~")
	project, err := d.projectOfNewName(ctx, q, name)
	return access.Volume{Name: name, Project: project.Name, New: true}, err
}

// projectOfNewName returns the project that a volume with that name would belong to.
func (d *API) projectOfNewName(ctx context.Context, q *Request, name string) (directory.Project, error) {
	t := d.server.Directory().Metadata()
	scope := d.server.Scope(ctx)
	// The scratch volume of a drill belongs to no project, but a restore that is resumed plans a volume of that name;
	// see trialName in package restorejob.
	trial := q.DryRun || !q.Route.Changes
	if uuid, isDrill := strings.CutPrefix(name, client.DrillName("")); trial && isDrill && !directory.ParseUUID(uuid).IsZero() {
		return t.ProjectOf("", directory.ParseUUID(uuid)), nil
	}
	project, _ := t.ProjectOfName(name)
	if !scope.HasProject(project.Name) || !q.Identity.Has(q.Route.Action) {
		return project, nil
	}
	// Refuse a former name of a foreign volume here, because the handler's refusal would give its present name.
	for _, wanted := range []string{name, name + client.PartialSuffix} {
		if slices.ContainsFunc(t.Holders(wanted), func(v directory.Volume) bool { return !scope.HasVolume(v.Name, v.ID) }) {
			return project, fmt.Errorf("%w: clients still use %s as the old name of a volume; it is free once they have detached", server.ErrExists, wanted)
		}
	}
	return project, nil
}

// findLiving returns the volume that has a name. The id is zero for a volume that awaits its creation.
func (d *API) findLiving(ctx context.Context, name string, how operation.Lookup) (id record.VolumeID, project directory.Project, err error) {
	if !d.server.Scope(ctx).HasName(name) { // this server may not have heard of a new project or pattern yet
		if err := d.server.Directory().Refresh(ctx, []directory.Key{directory.ProjectsKey}); err != nil {
			return id, project, d.cannotKnow(err)
		}
	}
	if !d.server.Scope(ctx).HasName(name) {
		return id, project, access.ErrHidden
	}
	id, err = d.server.Lifecycle().Identify(ctx, name)
	t := d.server.Directory().Metadata()
	scope := d.server.Scope(ctx)
	isForeign := func(id record.VolumeID) bool { return !scope.HasVolume(name, id) }
	conflict, _ := errors.AsType[*lifecycle.ConflictError](err)
	switch holders := t.Holders(name); {
	case errors.Is(err, lifecycle.ErrUnconfirmed):
		// As for an admin, most commands go on with the volume that this server's directory lists.
		if how == operation.ConfirmedLookup || len(holders) != 1 || isForeign(holders[0].ID) {
			return id, project, err
		}
		id = holders[0].ID
	case errors.Is(err, lifecycle.ErrNotFound), conflict != nil && slices.ContainsFunc(conflict.IDs, isForeign):
		return id, project, access.ErrHidden
	case err != nil:
		return id, project, err
	}
	return id, t.ProjectOf(name, id), nil // by the id, because name may be a former name of a volume that has left the project
}

// findNamesake is like findLiving, for NAME~UUID. Unless several living volumes have the name, that means a former copy
// of the volume, which only an admin may see or delete.
func (d *API) findNamesake(ctx context.Context, name string, how operation.Lookup) (id record.VolumeID, project directory.Project, err error) {
	id, project, err = d.findLiving(ctx, name, how)
	plain, _, _ := strings.Cut(name, "~")
	if err == nil && len(d.server.Directory().Metadata().Holders(plain)) < 2 {
		return record.VolumeID{}, directory.Project{}, access.ErrHidden
	}
	return id, project, err
}

// findByUUID returns the project of the living or removed volume with n.UUID.
func (d *API) findByUUID(ctx context.Context, n operation.Named) (none directory.Project, err error) {
	var id record.VolumeID
	if err := id.UnmarshalText([]byte(n.UUID)); err != nil {
		return none, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	if !d.server.Scope(ctx).HasVolume("", id) { // this server may not have heard of a new volume yet
		if err := d.server.Directory().Refresh(ctx, []directory.Key{directory.VolumeKey(id), directory.ProjectsKey}); err != nil {
			return none, d.cannotKnow(err)
		}
	}
	t := d.server.Directory().Metadata()
	// Some handlers look at the name too, so it must not lead them to a foreign volume.
	if v, _ := t.Volume(id); n.Name != "" && n.Name != n.UUID && access.BaseName(n.Name) != access.BaseName(v.Name) && !d.server.Scope(ctx).HasName(n.Name) {
		return none, access.ErrHidden
	}
	return t.ProjectOf("", id), nil
}

// findRemoved returns NAME~UUID of the sender's volume that was last removed under n.Name. That name may be NAME~UUID
// itself.
func (d *API) findRemoved(ctx context.Context, n operation.Named) (name string, project directory.Project, err error) {
	plain, _, _ := strings.Cut(n.Name, "~")
	stale := d.server.Directory().RefreshRemoved(ctx, plain)
	t := d.server.Directory().Metadata()
	for _, v := range t.Removals(plain) {
		name = fmt.Sprintf("%s~%.8s", plain, v.ID)
		meant := (n.Name == plain || n.Name == name) && (n.UUID == "" || directory.ParseUUID(n.UUID) == v.ID)
		if meant && v.State == directory.Removed && d.server.Scope(ctx).HasVolume("", v.ID) {
			return name, t.ProjectOf("", v.ID), nil
		}
	}
	if stale != nil {
		return "", project, d.cannotKnow(stale)
	}
	return "", project, access.ErrHidden
}

// cannotKnow returns the refusal for a lookup that has not reached a majority of the servers.
func (d *API) cannotKnow(err error) error {
	why := err.Error()
	if few, ok := errors.AsType[*directory.NoMajorityError](err); ok { // its own text advises a flag that only an admin may use
		why = few.Reason()
	}
	return fault.Because(client.CauseUnavailable, fmt.Errorf("%w: server %s cannot know whether the volume exists: %s", replica.ErrRefused, d.server.ID(), why))
}

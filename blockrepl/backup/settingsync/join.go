package settingsync

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
)

// Comes from: project join. Does: finds the id that a project has in the archives, and stores that both ids mean one
// project (rule C4). Goes to: directory.Metadata.ProjectWithID.

// Join gives a project a further id, or takes one away. It calls open only if it must look for the id.
func Join(ctx context.Context, srv *server.Server, name string, q client.JoinProjectRequest, open func() ([]Archive, error)) (r client.JoinProjectReport, err error) {
	if q.ID != "" && !client.ValidProjectID(q.ID) {
		return r, fmt.Errorf("%w: project id %.80q: want %d hexadecimal digits in lower case", server.ErrBadRequest, q.ID, client.ProjectIDDigits)
	}
	if (q.ID != "" || q.Undo) && q.ArchivePlace != (client.ArchivePlace{}) {
		return r, fmt.Errorf("%w: no archive is read with --project-id or --undo, so name none", server.ErrBadRequest)
	}
	d := srv.Directory()
	if err := d.CatchUp(ctx, q.NoMajority); err != nil {
		return r, err
	}
	var found map[string]string
	if _, exists := d.Metadata().Project(name); exists && q.ID == "" && !q.Undo {
		if found, err = findNamesakes(ctx, srv, name, open); err != nil {
			return r, fault.Because(client.CauseArchive, fmt.Errorf("%w: look for the other id of project %s: %v", replica.ErrRefused, name, err))
		}
	}
	derive := func(t *directory.Metadata) (joins []directory.ProjectJoin, err error) {
		joins, r, err = planJoin(t, name, &q, found)
		return joins, err
	}
	if joins, err := derive(d.Metadata()); err != nil || len(joins) == 0 || q.DryRun {
		return r, err
	}
	defer d.LockProjects(ctx)()
	if err := d.CatchUp(ctx, q.NoMajority); err != nil { // another project may have got the id meanwhile
		return r, err
	}
	_, err = dirsync.Register[directory.ProjectJoin]{Directory: d, Force: q.NoMajority, Tell: true}.ChangeAll(ctx, derive)
	return r, err
}

// findNamesakes returns the ids that other clusters have for a project's name, each with where it was seen. It skips
// removed volumes and removed projects, because an earlier project of that name may have been another team's.
func findNamesakes(ctx context.Context, srv *server.Server, name string, open func() ([]Archive, error)) (map[string]string, error) {
	archives, err := open()
	if err != nil {
		return nil, err
	}
	found := map[string]string{}
	for _, a := range archives {
		catalog, err := inventory.ReadCatalog(ctx, a.Store, a.Key)
		if err == nil {
			err = catalog.CheckKey()
		}
		if err != nil {
			return nil, err
		}
		clusters := map[string]bool{}
		for _, e := range catalog.Entries {
			if _, own := srv.Directory().Metadata().Volume(e.Volume); own || !e.Removed.IsZero() {
				continue
			}
			clusters[e.Cluster] = true
			if e.Project == name && client.ValidProjectID(e.ProjectID) {
				found[e.ProjectID] = fmt.Sprintf("volume %s of the cluster %s", e.Name, e.Cluster)
			}
		}
		fragments, err := a.fragmentsOf(ctx, slices.Collect(maps.Keys(clusters))...)
		if err != nil {
			return nil, err
		}
		fragments, _ = archive.SplitFragments(fragments, srv.Wall())
		archived, _, err := a.mergeSettings(ctx, fragments)
		if err != nil {
			return nil, err
		}
		for _, r := range archived.Projects {
			if r.Project == nil {
				delete(found, r.ID)
			} else if r.Project.Name == name {
				found[r.ID] = cmp.Or(found[r.ID], "the settings in "+a.Store.String())
			}
		}
	}
	return found, nil
}

// planJoin returns the joins that a request changes. found is the result of findNamesakes.
func planJoin(t *directory.Metadata, name string, q *client.JoinProjectRequest, found map[string]string) (joins []directory.ProjectJoin, r client.JoinProjectReport, err error) {
	p, exists := t.Project(name)
	if !exists {
		return nil, r, tenancy.NotFound(name)
	}
	r = client.JoinProjectReport{Name: name, ID: p.ID}
	joined := t.OtherIDs(p.ID)
	if q.Undo {
		r.IDs = slices.DeleteFunc(joined, func(id string) bool { return q.ID != "" && id != q.ID })
		for _, j := range t.ProjectJoins() {
			if !j.Undone && slices.ContainsFunc(j.IDs(), func(id string) bool { return slices.Contains(r.IDs, id) }) {
				j.Undone = true
				joins = append(joins, j)
			}
		}
		if len(joins) == 0 {
			err = fault.Because(client.CauseState, finding.Errorf("%w: project %s has no such further id; see `%v`", replica.ErrRefused, name, finding.Run("project show", name)))
		}
		return joins, r, err
	}
	if q.ID != "" {
		found = map[string]string{q.ID: ""}
	}
	var sources []string
	for _, id := range slices.Sorted(maps.Keys(found)) {
		switch other, taken := t.ProjectWithID(id); {
		case !taken:
			r.IDs = append(r.IDs, id)
			sources = append(sources, id+" in "+found[id])
		case other.ID != p.ID:
			return nil, r, fault.Because(client.CauseExists, fmt.Errorf("%w: project %s has the id %s", replica.ErrRefused, other.Name, id))
		case id != p.ID: // store it again, because an earlier command may have reached only a minority
			joins = append(joins, directory.JoinOf(p.ID, id))
		}
	}
	switch {
	case len(found) == 0:
		err = fault.Because(client.CauseState, fmt.Errorf("%w: no other cluster in the archive has a project %s; name its archive with --archive, or its id with --project-id", replica.ErrRefused, name))
	case len(r.IDs) > 1:
		err = fault.Because(client.CauseState, fmt.Errorf("%w: several projects are called %s: %s; choose one with --project-id", replica.ErrRefused, name, strings.Join(sources, ", ")))
	case len(r.IDs) == 1:
		r.FoundIn = found[r.IDs[0]]
		joins = append(joins, directory.JoinOf(p.ID, r.IDs[0]))
	}
	return joins, r, err
}

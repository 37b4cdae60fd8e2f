package admin

import (
	"context"
	"net/http"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the routes of projects; the status, the list of volumes and the metrics. Does: passes the commands on, and
// adds the projects to those reports. Goes to: package tenancy.

func (d *API) projectRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET /v1/projects", Action: access.See, Filtered: true,
		Summary: "List the projects that the sender may see, with their quotas and use.",
		Handler: get(d.listProjects),
	}, {
		Pattern: "GET /v1/projects/{project}", Action: access.See, Filtered: true,
		Summary: "Show a project with its volumes.",
		Handler: get(d.showProject),
	}, {
		Name:    "project create",
		Pattern: "POST /v1/projects/{project}/create", Action: access.ManageProjects, Changes: true,
		Summary: "Create a project.",
		Handler: projectCommand(d, "project create", (*tenancy.Service).Create),
	}, {
		Name:    "project set",
		Pattern: "POST /v1/projects/{project}/set", Action: access.ManageProjects, Changes: true,
		Summary: "Change a project's patterns or quotas.",
		Handler: projectCommand(d, "project set", (*tenancy.Service).Set),
	}, {
		Name:    "project remove",
		Pattern: "POST /v1/projects/{project}/remove", Action: access.ManageProjects, Changes: true,
		Summary: "Remove a project, but none of its volumes.",
		Handler: projectCommand(d, "project remove", (*tenancy.Service).Remove),
	}}
}

// projectCommand is like operation.Here, for a command about the project that the path names.
func projectCommand[Body any](d *API, what string, do func(*tenancy.Service, context.Context, string, Body) (client.ProjectReport, error)) operation.Handler {
	return operation.Here(what, func(ctx context.Context, q Body) (client.ProjectReport, error) {
		return do(d.server.Projects(), ctx, operation.InputOf(ctx).Path["project"], q)
	})
}

func (d *API) listProjects(r *http.Request) (client.ProjectList, error) {
	sender, _ := access.From(r.Context())
	return d.server.Projects().List(r.Context(), sender.Sees), nil
}

func (d *API) showProject(r *http.Request) (client.ProjectDetail, error) {
	name := r.PathValue("project")
	if sender, _ := access.From(r.Context()); !sender.Sees(name) {
		return client.ProjectDetail{}, tenancy.NotFound(name)
	}
	return d.server.Projects().Show(r.Context(), name)
}

// setWithinCeilings is like set, but refuses a limit above the ceiling of the volume's project. The servers themselves
// use set, as for a standby that mirrors its source's options. The ceiling holds for such a volume anyway.
func (d *API) setWithinCeilings(ctx context.Context, v *volume.Volume, q client.SetRequest) (client.SetReport, error) {
	if err := tenancy.CheckCeilings(d.server.Projects().Of(v), q.IOPS, q.BandwidthBytes); err != nil {
		return client.SetReport{}, err
	}
	return d.set(ctx, v, q)
}

// checkCeilingsOfNew refuses a new volume with a limit above the ceiling of its project.
func (d *API) checkCeilingsOfNew(o *volume.Options) error {
	p, _ := d.server.Directory().Metadata().ProjectOfName(o.Name)
	iops, bandwidthBytes := o.Template.Settings.Limits()
	return tenancy.CheckCeilings(p, &iops, &bandwidthBytes)
}

// projectFinder finds the projects of the volumes in one report, and remembers which it has found.
type projectFinder struct {
	metadata *directory.Metadata
	found    map[string]bool
}

// newProjectFinder returns nil if the cluster has no project.
func (d *API) newProjectFinder() *projectFinder {
	metadata := d.server.Directory().Metadata()
	if len(metadata.Projects()) == 0 {
		return nil
	}
	return &projectFinder{metadata, map[string]bool{}}
}

// of returns the name of a volume's project, or "". It goes by the volume's name only if the directory does not list
// the uuid, as for a volume that awaits its creation.
func (f *projectFinder) of(name, uuid string) string {
	var id record.VolumeID
	_ = id.UnmarshalText([]byte(uuid)) // a volume without a uuid is not listed
	p, _ := f.metadata.ProjectOfVolume(id)
	if _, listed := f.metadata.Volume(id); !listed {
		p, _ = f.metadata.ProjectOfName(name)
	}
	f.found[p.Name] = true
	return p.Name
}

// addProjectsToStatus names the project of each volume in st, and lists those projects or, with all, every project. It
// also marks the servers that ignore the projects.
func (d *API) addProjectsToStatus(st *client.ClusterStatus, all bool) {
	f := d.newProjectFinder()
	if f == nil {
		return
	}
	for i := range st.ClusterVolumes {
		v := &st.ClusterVolumes[i]
		v.Project = f.of(v.Name, v.UUID)
	}
	st.Projects = d.server.Projects().Known(func(name string) bool { return all || f.found[name] })
	old := roster.Strings(d.server.Projects().OldServers())
	for i := range st.Servers {
		if s := &st.Servers[i]; slices.Contains(old, s.Server) {
			s.IgnoresProjects = true
			addTrouble(s, "it runs release 0.4.0, which ignores the projects and their quotas", "upgrade blockrepl on server "+s.Server)
		}
	}
}

// addProjectsToList is like addProjectsToStatus, for a list of volumes.
func (d *API) addProjectsToList(list *client.VolumeList, all bool) {
	f := d.newProjectFinder()
	if f == nil {
		return
	}
	for i := range list.Volumes {
		v := &list.Volumes[i]
		v.Project = f.of(v.Name, v.UUID)
	}
	for i := range list.Removed {
		v := &list.Removed[i]
		v.Project = f.of("", v.UUID) // never by the name, which another project may have now
	}
	list.Projects = d.server.Projects().Known(func(name string) bool { return all || f.found[name] })
}

func (d *API) exportProjects(e exporter, st *client.Status) {
	for _, p := range d.server.Projects().Known(func(string) bool { return true }) {
		e := e.with("project", p.Name)
		export := func(what string, used, limit int64, help string) {
			e.Gauge("project_"+what, float64(used), help+" that count against the project's quota.")
			if limit > 0 {
				e.Gauge("project_quota_"+what, float64(limit), help+" that the project may have.")
			}
		}
		export("size_bytes", p.Use.SizeBytes, p.Quota.SizeBytes, "Bytes of volumes")
		export("volumes", p.Use.Volumes, p.Quota.Volumes, "Volumes")
		export("snapshots", p.Use.Snapshots, p.Quota.Snapshots, "Snapshots")
	}
	for i := range st.Volumes {
		if v := &st.Volumes[i]; v.Project != "" {
			e.with("volume", v.Name).with("project", v.Project).Gauge("volume_project", 1, "1 for the project that the volume belongs to.")
		}
	}
}

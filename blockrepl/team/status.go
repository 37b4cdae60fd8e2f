package team

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/team/retained"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// projectFinder finds the projects of the volumes in one report, and remembers which it has found.
type projectFinder struct {
	metadata *directory.Metadata
	found    map[string]bool
}

// newProjectFinder returns nil if the cluster has no project.
func (s *service) newProjectFinder() *projectFinder {
	metadata := s.host.Server.Directory().Metadata()
	if len(metadata.Projects()) == 0 {
		return nil
	}
	return &projectFinder{metadata, map[string]bool{}}
}

// of returns the name of a volume's project, or "". It goes by the volume's name only if the directory does not list
// the uuid, as for a volume that awaits its creation.
func (f *projectFinder) of(name, uuid string) string {
	id := directory.ParseUUID(uuid) // a volume without a uuid is not listed
	p, _ := f.metadata.ProjectOfVolume(id)
	if _, listed := f.metadata.Volume(id); !listed {
		p, _ = f.metadata.ProjectOfName(name)
	}
	f.found[p.Name] = true
	return p.Name
}

// addProjectsToStatus names the project of each volume in st, and lists those projects or, with all, every project. It
// also marks the servers that ignore the projects.
func (s *service) addProjectsToStatus(_ context.Context, st *client.ClusterStatus, reports []overview.Report, all bool) {
	f := s.newProjectFinder()
	if f == nil {
		return
	}
	for i := range st.ClusterVolumes {
		v := &st.ClusterVolumes[i]
		v.Project = f.of(v.Name, v.UUID)
	}
	st.Projects = s.host.Server.Projects().Known(func(name string) bool { return all || f.found[name] })
	var uses []retained.Uses
	for i := range reports {
		uses = append(uses, reports[i].Retained)
	}
	for i := range st.Projects {
		retained.Describe(&st.Projects[i], uses...)
	}
}

func (s *service) addToReport(r *overview.Report) {
	r.Retained = s.host.Server.Projects().Retained.Uses()
	s.addAuditTrouble(r)
}

// addProjectsToList is like addProjectsToStatus, for a list of volumes.
func (s *service) addProjectsToList(list *client.VolumeList, all bool) {
	f := s.newProjectFinder()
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
	list.Projects = s.host.Server.Projects().Known(func(name string) bool { return all || f.found[name] })
	for i := range list.Projects {
		list.Projects[i].Retained = client.ProjectRetained{} // a list of volumes has no figures for it
	}
}

func (s *service) addProjectToVolume(v *volume.Volume, st *client.VolumeStatus) {
	st.Project = s.host.Server.Projects().Of(v).Name
}

func (s *service) addProjectToLine(v *volume.Volume, line *client.VolumeLine) {
	line.Project = s.host.Server.Projects().Of(v).Name
}

func (s *service) exportProjects(e operation.Metrics, st *client.Status) {
	uses := s.host.Server.Projects().Retained.Uses()
	for _, p := range s.host.Server.Projects().Known(func(string) bool { return true }) {
		e := e.With("project", p.Name)
		export := func(what string, used, limit int64, help string) {
			e.Gauge("project_"+what, float64(used), help+" that count against the project's quota.")
			if limit > 0 {
				e.Gauge("project_quota_"+what, float64(limit), help+" that the project may have.")
			}
		}
		export("size_bytes", p.Use.SizeBytes, p.Quota.SizeBytes, "Bytes of volumes")
		export("volumes", p.Use.Volumes, p.Quota.Volumes, "Volumes")
		export("snapshots", p.Use.Snapshots, p.Quota.Snapshots, "Snapshots")
		use := uses[p.ID]
		retains := func(kind string, bytes int64) {
			e.With("kind", kind).Gauge("project_retained_bytes", float64(bytes), "Bytes that the project retains on this server, by kind: snapshots, history or removed.")
		}
		retains("snapshots", use.SnapshotBytes)
		retains("history", use.HistoryBytes)
		retains("removed", use.RemovedBytes)
		if bound := p.Retained.BoundBytes; bound > 0 {
			e.Gauge("project_retained_bound_bytes", float64(bound), "Bytes that the project may retain on each server.")
		}
		e.Gauge("project_archived_bytes", float64(p.Archived.Bytes), "Bytes of the project's backups in the archive, including those of removed volumes.")
		if bound := p.Archived.BoundBytes; bound > 0 {
			e.Gauge("project_archived_bound_bytes", float64(bound), "Bytes in the archive beyond which the project's backups are paused.")
		}
		e.Gauge("project_stopped_volumes", float64(len(use.Stopped)), "Volumes whose writes wait, because named snapshots exceed the project's bound on this server.")
	}
	for i := range st.Volumes {
		if v := &st.Volumes[i]; v.Project != "" {
			e.With("volume", v.Name).With("project", v.Project).Gauge("volume_project", 1, "1 for the project that the volume belongs to.")
		}
	}
}

package daemon

import (
	"context"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: an NBD client whose certificate or [[nbd_tls.client]] table names projects. Does: holds the client to the
// volumes of those projects, also after it has connected. Goes to: export_admission.go.

// followProjects starts the job that closes a connection whose volume has left the client's projects. The server must
// have started.
func (a *admission) followProjects(s *server.Server, log *slog.Logger) {
	job := s.Host().Jobs.Add(jobs.Kind{Name: "enforce projects", Routine: true}, func(context.Context) error {
		closeSessions(log, a.sweep())
		return nil
	})
	s.Directory().Watch(func() {
		if s.Directory().Metadata().ProjectList().Version.Number > 0 { // a cluster that never had a project has nothing to check
			job.Wake()
		}
	})
}

// teamOf returns the project against whose share a connection counts.
func (e *exports) teamOf(r *door.Request) string {
	if e.outside != nil { // a limited door knows no projects; see session.team
		return ""
	}
	return e.server.Directory().Metadata().TeamOf(r.Export.Volume)
}

// limitToProjects gives r the projects of the client's certificate, if that names any.
func limitToProjects(r *door.Request, c *nbd.Client) {
	r.Projects = client.ProjectsOf(c.TLSCert)
	if len(r.Projects) > 0 {
		r.Issued = serial.Issued(c.TLSCert).UTC()
	}
}

// hasProjects reports whether the client is limited to projects.
func (a *admission) hasProjects(c *nbd.Client) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(client.ProjectsOf(c.TLSCert)) > 0 || len(a.rules[c.TLSName].Projects) > 0
}

// inProjects is like inProjectsLocked, for the name that the volume of r has on this server.
func (a *admission) inProjects(r *door.Request, name string) bool {
	renamed := *r
	renamed.Export.Volume = name
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.inProjectsLocked(&renamed)
}

// inProjectsLocked reports whether the volume of r is within the projects of the client's certificate, and within those
// of its table. Both the requested name and the volume itself must be, because a volume still opens by a former name.
func (a *admission) inProjectsLocked(r *door.Request) bool {
	ofTable := a.rules[r.TLSName].Projects
	if a.projects == nil { // the members check the certificate, but they do not know this door's tables
		return len(ofTable) == 0
	}
	metadata := a.projects()
	limits := [][]string{metadata.CertifiedProjects(r.Projects, r.Issued), ofTable}
	return !slices.ContainsFunc(limits, func(projects []string) bool {
		if len(projects) == 0 {
			return false
		}
		scope := metadata.ScopeOf(access.Identity{Role: access.Operator, Projects: projects})
		return !scope.HasName(r.Export.Volume) || !scope.HasVolume(r.Export.Volume, r.ID)
	})
}

// closeSessions closes the connections of clients that have lost their permission.
func closeSessions(log *slog.Logger, revoked []*session) {
	for _, v := range revoked {
		log.Warn("client lost its permission; its connection is closed", "name", v.TLSName, "addr", v.Addr,
			"volume", v.Export.Volume, "writes", v.writes)
		v.client.Abort(errRevoked)
	}
}

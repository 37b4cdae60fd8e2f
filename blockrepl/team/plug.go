// Package team declares the operations on projects and the audit trail.
//
//	projects.go  list, show, create, set and remove; package tenancy has their rules
//	templates.go the snapshots that other projects may clone
//	guards.go    the ceilings for a volume's limits
//	status.go    projects in the status, the list of volumes and the metrics
//	recorder.go  describes commands and refusals; package audit stores them
//	trail.go     reads the audit trail
package team

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// service runs the operations on one server.
type service struct{ host *operation.Host }

// Plug is the package's operation.Feature.
func Plug(h *operation.Host) operation.Plug {
	s := &service{host: h}
	return operation.Plug{Routes: s.routes, Guards: s.guards(), Audit: s.newRecorder,
		Report: s.addToReport, VolumeFacts: s.addProjectToVolume, Line: s.addProjectToLine,
		ClusterStatus: s.addProjectsToStatus, List: s.addProjectsToList, Metrics: s.exportProjects}
}

func (s *service) routes() []operation.Route {
	return slices.Concat(s.projectRoutes(), s.templateRoutes(), s.auditRoutes())
}

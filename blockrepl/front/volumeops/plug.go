// Package volumeops declares the operations on volumes and their snapshots.
package volumeops

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/group"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// service runs the operations on one server.
type service struct {
	host     *operation.Host
	populate *populate.Service
	groups   *group.Service
	jobs     jobTable
}

// Plug is the package's operation.Feature.
func Plug(h *operation.Host) operation.Plug {
	s := &service{host: h}
	return operation.Plug{Start: s.start, Routes: func() []operation.Route {
		return slices.Concat(s.resources(), s.routes(), s.importRoutes())
	}}
}

// start makes the services, and serves the commands that peers send on their own initiative.
func (s *service) start() {
	s.populate = operation.Shared(s.host, populate.New)
	s.groups = group.New(s.host.Server, s.host.Log)
	s.host.Server.Host().OnGroupSnapshot(s.groups.TakeScheduled)
	s.populate.Serve()
	jobRoute.Serve(s.host.Server.Relay, func(_ context.Context, id string) (jobState, error) { return s.jobs.get(id), nil })
	s.groups.Serve(func(a group.Attempt) error {
		return checkSnapshot(client.SnapshotRequest{Name: a.Name, KeepSeconds: a.KeepSeconds})
	})
	operation.ServeCommand(s.host, server.RemoveRoute, "volume remove", s.remove)
	operation.ServeCommand(s.host, server.RenameRoute, "volume rename", s.rename)
	operation.ServeCommand(s.host, server.SetRoute, "set", operation.OnLocal(s.host, s.set))
	operation.ServeCommand(s.host, server.SnapshotRoute, "bookmark", operation.OnLocal(s.host, s.snapshot))
}

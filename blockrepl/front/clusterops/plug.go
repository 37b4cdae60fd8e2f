// Package clusterops declares the operations on servers, their disks and certificates, and the copies of volumes.
package clusterops

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/bench"
	"github.com/blockrepl/blockrepl/blockrepl/front/recovery"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/store/journaltool"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// service runs the operations on one server.
type service struct {
	host     *operation.Host
	recovery *recovery.Service
	bench    *bench.Service
	epochs   journaltool.EpochCache
}

// Plug is the package's operation.Feature.
func Plug(h *operation.Host) operation.Plug {
	s := &service{host: h}
	return operation.Plug{Start: s.start, Routes: s.routes}
}

func (s *service) start() {
	Balancer(s.host) // registers its job
	s.bench = bench.New(s.host.Server)
	s.recovery = recovery.New(s.host.Server)
	operation.ServeCommand(s.host, volume.PromoteRoute, "promote", operation.OnLocal(s.host, func(ctx context.Context, v *volume.Volume, q client.PromoteRequest) (client.PromoteReport, error) {
		q.Automatic = true
		return s.promote(ctx, v, q)
	}))
}

func (s *service) routes() []operation.Route {
	return slices.Concat(s.copyRoutes(), s.serverRoutes(), s.issuedRoutes())
}

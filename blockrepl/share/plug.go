// Package share declares the operations on shares.
package share

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// service runs the operations on one server.
type service struct{ host *operation.Host }

// Plug is the package's operation.Feature.
func Plug(h *operation.Host) operation.Plug {
	s := &service{host: h}
	return operation.Plug{Routes: s.routes, Guards: s.guards(), Poll: s.poll, List: s.addSharesToList, Metrics: s.exportShares}
}

func (s *service) routes() []operation.Route {
	return slices.Concat(s.gatewayRoutes(), s.shareRoutes(), s.resourceRoutes(), s.nodeRoutes())
}

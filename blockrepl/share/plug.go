// Package share declares the operations on shares.
//
//	operations.go  list, show, create, set, move, stop, start and remove; package provision has their rules
//	resource.go    a share as a resource, with PUT, PATCH and DELETE
//	nodes.go       the nodes of a Kubernetes claim; package nodelist has the steps
//	caller.go      the calls by which those two reach the operations
//	gateways.go    the requests of gateways, which package arbiter answers
//	guards.go      what other features may not do to a shared volume
//	leave.go       shares in the cordon and the drain of a server
//	status.go      shares in the status, the list of volumes and the metrics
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
	return operation.Plug{Routes: s.routes, Guards: s.guards(), Poll: s.poll, List: s.addSharesToList, Metrics: s.exportShares,
		Cordoned: s.awaitMoves, Moves: s.addShareMoves}
}

func (s *service) routes() []operation.Route {
	return slices.Concat(s.gatewayRoutes(), s.shareRoutes(), s.nodeRoutes())
}

// Package volumeops declares the operations on volumes and their snapshots.
package volumeops

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// service runs the operations on one server.
type service struct{ host *operation.Host }

// Plug is the package's operation.Feature.
func Plug(h *operation.Host) operation.Plug {
	s := &service{host: h}
	return operation.Plug{Routes: s.routes}
}

func (s *service) routes() []operation.Route {
	return []operation.Route{{
		Name:    "volume fence",
		Pattern: "POST /v1/volumes/{name}/fence", Action: access.Attach, Changes: true, Forwardable: true,
		Summary: "Show or raise a client's fencing token.",
		Cases: []operation.Case{
			operation.Unaudited(func(q *client.FenceRequest) bool { return q.Token == 0 }), // it only asks for the token
		},
		Handler: operation.OnVolume(operation.UnlessStandby(s.fence)),
	}, {
		Name:    "volume admit",
		Pattern: "POST /v1/volumes/{name}/admit", Action: access.Attach, Changes: true, Forwardable: true,
		Summary: "Let a barred client write again.",
		Handler: operation.OnVolume(s.admitClient),
	}}
}

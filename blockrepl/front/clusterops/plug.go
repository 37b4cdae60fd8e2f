// Package clusterops declares the operations on servers, their disks and certificates, and the copies of volumes.
package clusterops

import (
	"context"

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
		Pattern: "GET " + client.RevocationsPath, Action: access.See,
		Summary: "List the revoked certificates.",
		Handler: operation.Get(func(context.Context, *operation.Input) ([]client.Revocation, error) {
			return s.host.Server.Trust().List(), nil
		}),
	}, {
		Name: "cert revoke", Events: []client.EventKind{client.EventCertificateRevoked},
		Pattern: "POST " + client.RevocationsPath, Action: access.ManageCertificates, Changes: true,
		Summary: "Revoke certificates.",
		Handler: operation.Here("cert revoke", s.revoke),
	}}
}

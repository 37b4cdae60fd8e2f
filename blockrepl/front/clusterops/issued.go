package clusterops

import (
	"context"
	"fmt"
	"maps"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// issuedRoutes returns the routes of the cluster's list of certificates.
func (s *service) issuedRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET " + client.IssuedPath, Action: access.See,
		Summary: "List who has which certificate, and until when.",
		Handler: operation.Get(func(ctx context.Context, _ *operation.Input) (client.IssuedList, error) {
			return s.host.Server.Trust().Issued(ctx), nil
		}),
	}, {
		Name:    "cert register",
		Cases:   []operation.Case{operation.When(func(q *client.RegisterRequest) bool { return q.Created }, "cert create")},
		Pattern: "POST " + client.IssuedPath, Action: access.ManageCertificates, Changes: true,
		Summary: "Add a certificate to the cluster's list.",
		Handler: operation.Here("cert register", s.register),
	}}
}

func (s *service) register(ctx context.Context, q client.RegisterRequest) (report client.IssuedCertificate, err error) {
	guard := s.host.Server.Trust()
	c, err := guard.Verified(q.Certificate)
	if err != nil {
		return report, err
	}
	if holder, own := client.HolderOf(c), s.host.Server.Cluster(); holder.Role != "" && holder.Cluster != own {
		return report, fault.Because(client.CauseInvalid, fmt.Errorf("the certificate is for cluster %s, and the server belongs to cluster %s", holder.Cluster, own))
	}
	report, err = guard.Register(ctx, c, q.DryRun)
	maps.Copy(operation.InputOf(ctx).AuditArguments, trust.AuditArguments(report))
	return report, err
}

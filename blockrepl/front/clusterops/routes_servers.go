package clusterops

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// serverRoutes returns the routes about servers, their disks and their certificates.
func (s *service) serverRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: "GET /v1/identity", Action: access.See, Filtered: true,
		Summary: "Tell this cluster from others of the same name.",
		Handler: operation.Get(s.identity),
	}, {
		Pattern: "GET /v1/membership", Action: access.ManageServers,
		Summary: "List the cluster's servers, by whether this server has a link to them.",
		Handler: operation.Get(func(context.Context, *operation.Input) (client.Membership, error) { return s.membership(), nil }),
	}, {
		Name:    "server retire",
		Pattern: "POST /v1/retire", Action: access.ManageServers, Changes: true,
		Summary: "Take a server out of the cluster for good.",
		Handler: operation.Here("retire", func(ctx context.Context, q client.RetireRequest) (client.RetireReport, error) {
			warning, err := s.retire(ctx, &q)
			return client.RetireReport{Server: q.Server, Warning: warning}, err
		}),
	}, {
		Name: "server cordon", Events: []client.EventKind{client.EventCordoned, client.EventMaintenance},
		Pattern: "POST /v1/cordon", Action: access.ManageServers, Changes: true,
		Summary: "Keep new copies off servers, begin their maintenance, or end both.",
		Cases:   []operation.Case{operation.When(func(q *client.CordonRequest) bool { return q.Undo }, "server uncordon", client.EventUncordoned, client.EventUndrained)},
		Handler: operation.Here("cordon", s.cordon),
	}, {
		Name: "server drain", Events: []client.EventKind{client.EventDraining},
		Pattern: "POST /v1/drain", Action: access.ManageServers, Changes: true,
		Summary: "Move all copies off a server.",
		Cases:   []operation.Case{operation.When(func(q *client.DrainRequest) bool { return q.Undo }, "server undrain", client.EventUndrained)},
		Handler: fleetCommand(s, "drain", s.drain),
	}, {
		Name: "disk drain", Events: []client.EventKind{client.EventDiskDraining},
		Pattern: "POST /v1/drain-disk", Action: access.ManageServers, Changes: true,
		Summary: "Move all copies off a disk.",
		Cases:   []operation.Case{operation.When(func(q *client.DiskDrainRequest) bool { return q.Undo }, "disk undrain", client.EventDiskUndrained)},
		Handler: fleetCommand(s, "drain-disk", (*heal.Healer).DrainDisk),
	}, {
		Name:    "server heal",
		Pattern: "POST /v1/heals", Action: access.ManageServers, Changes: true,
		Summary: "Replace the copies of servers that are away. Fail unless every connected server accepts that.",
		Handler: fleetCommand(s, "heal", (*heal.Healer).Heal),
	}, {
		Name:    "server balance",
		Pattern: "POST /v1/level", Action: access.ManageServers, Changes: true,
		Summary: "Move copies from fuller servers to emptier ones.",
		Handler: fleetCommand(s, "level", s.level),
	}, {
		Name:    "server balance",
		Pattern: "POST /v1/balance", Action: access.ManageServers, Changes: true, Adapter: true,
		Summary: "Spread the masters of the volumes over the servers.",
		Handler: operation.Here("balance", s.spreadMasters),
	}, {
		Pattern: "GET /v1/moves", Action: access.See, AtDoor: true,
		Summary: "List the moves of copies that are planned or running.",
		Query:   []operation.Parameter{{Name: "from", Type: operation.Text, Summary: "Only the moves off this SERVER or SERVER/DISK."}},
		Handler: operation.Get(func(ctx context.Context, in *operation.Input) (client.MoveReport, error) {
			return s.moves(ctx, in.Query.Get("from"))
		}),
	}, {
		Name:    "disk discard",
		Pattern: "POST /v1/discard-image", Action: access.ManageServers, Changes: true,
		Summary: "Delete an image that a server has found on a disk.",
		Handler: operation.Here("disk discard", s.recovery.Discard),
	}, {
		Pattern: "POST /v1/bench", Action: access.ManageServers, Internal: true,
		Summary: "Measure this server's disks and links.",
		Handler: operation.Here("bench", s.bench.Server),
	}, {
		Name:    "volume bench",
		Pattern: "POST /v1/volumes/{name}/bench", Action: access.ManageServers, Changes: true, Internal: true,
		Summary: "Put a load on a benchmark's volume.",
		Handler: operation.OnVolume(s.bench.Volume),
	}, {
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

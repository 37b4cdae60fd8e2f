package admin

import (
	"context"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// passOnPattern is the route that passes any request on to a named server. The request needs the rights of the route
// that it has there.
const passOnPattern = "/v1/servers/{server}/{path...}"

// serverRoutes returns the routes about servers, their disks and their certificates.
func (d *API) serverRoutes() []operation.Route {
	return []operation.Route{{
		Pattern: passOnPattern, Action: access.ManageServers, Internal: true,
		Summary: "Have a named server answer the request /v1/{path}.",
		Handler: operation.Raw[operation.None, operation.None](d.PassOn),
	}, {
		Pattern: "GET /v1/membership", Action: access.ManageServers,
		Summary: "List the cluster's servers, by whether this server has a link to them.",
		Handler: get(func(*http.Request) (client.Membership, error) { return d.membership(), nil }),
	}, {
		Name:    "server retire",
		Pattern: "POST /v1/retire", Action: access.ManageServers, Changes: true,
		Summary: "Take a server out of the cluster for good.",
		Handler: operation.Here("retire", func(ctx context.Context, q client.RetireRequest) (client.RetireReport, error) {
			warning, err := d.retire(ctx, &q)
			return client.RetireReport{Server: q.Server, Warning: warning}, err
		}),
	}, {
		Name: "server cordon", Events: []client.EventKind{client.EventCordoned, client.EventMaintenance, client.EventUncordoned},
		Pattern: "POST /v1/cordon", Action: access.ManageServers, Changes: true,
		Summary: "Keep new copies off servers, begin their maintenance, or end both.",
		Handler: operation.Here("cordon", d.cordon),
	}, {
		Name: "server drain", Events: []client.EventKind{client.EventDraining, client.EventUndrained},
		Pattern: "POST /v1/drain", Action: access.ManageServers, Changes: true,
		Summary: "Move all copies off a server.",
		Handler: fleetCommand(d, "drain", (*heal.Healer).Drain),
	}, {
		Name: "disk drain", Events: []client.EventKind{client.EventDiskDraining, client.EventDiskUndrained},
		Pattern: "POST /v1/drain-disk", Action: access.ManageServers, Changes: true,
		Summary: "Move all copies off a disk.",
		Handler: fleetCommand(d, "drain-disk", (*heal.Healer).DrainDisk),
	}, {
		Name:    "server heal",
		Pattern: "POST /v1/heal", Action: access.ManageServers, Changes: true,
		Summary: "Replace the copies of servers that are away.",
		Handler: fleetCommand(d, "heal", (*heal.Healer).Heal),
	}, {
		Name:    "server balance",
		Pattern: "POST /v1/level", Action: access.ManageServers, Changes: true,
		Summary: "Move copies from fuller servers to emptier ones.",
		Handler: fleetCommand(d, "level", d.level),
	}, {
		Pattern: "GET /v1/moves", Action: access.See, AtDoor: true,
		Summary: "List the moves of copies that are planned or running.",
		Query:   []operation.Parameter{{"from", operation.Text, "Only the moves off this SERVER or SERVER/DISK."}},
		Handler: get(func(r *http.Request) (client.MoveReport, error) {
			return d.moves(r.Context(), r.URL.Query().Get("from"))
		}),
	}, {
		Name:    "disk discard",
		Pattern: "POST /v1/discard-image", Action: access.ManageServers, Changes: true,
		Summary: "Delete an image that a server has found on a disk.",
		Handler: operation.Here("disk discard", d.recovery.Discard),
	}, {
		Pattern: "POST /v1/bench", Action: access.ManageServers, Internal: true,
		Summary: "Measure this server's disks and links.",
		Handler: operation.Here("bench", d.bench.Server),
	}, {
		Name:    "volume bench",
		Pattern: "POST /v1/volumes/{name}/bench", Action: access.ManageServers, Changes: true, Internal: true,
		Summary: "Put a load on a benchmark's volume.",
		Handler: operation.OnVolume(d.bench.Volume),
	}}
}

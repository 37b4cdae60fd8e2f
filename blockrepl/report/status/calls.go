package status

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: a peer's call through package relay, which bypasses the HTTP router. Does: finds the call's volume. Goes
// to: the functions that also serve the operator.

// The queries between the Reporters of two servers.
var (
	reportRoute = relay.Route[relay.None, overview.Report]{Path: "GET /v1/report"}
	// farReportRoute asks for the report of the server {name}, to which the caller has no link.
	farReportRoute = relay.Route[relay.None, overview.Report]{Path: "GET /v1/servers/{name}/report"}
	listRoute      = relay.Route[listQuery, client.VolumeList]{Path: "GET /v1/volumes"}

	// These routes ask for a part of a report or list.
	selectedReportRoute = relay.Route[reportQuery, overview.Report]{Path: "/peer/selected-report"}
	selectedListRoute   = relay.Route[selection, client.VolumeList]{Path: "/peer/selected-volumes"}
	removedRoute        = relay.Route[relay.None, client.VolumeList]{Path: "/peer/removed-volumes"}
)

type listQuery struct {
	Here relay.Flag `json:"here,omitzero"` // list only the receiver's volumes, and not the whole cluster's
}

// ServePeers begins to answer the queries of other servers.
func (d *Reporter) ServePeers() {
	r := d.server.Relay
	reportRoute.Serve(r, func(ctx context.Context, _ relay.None) (overview.Report, error) {
		return d.Report(ctx), nil
	})
	selectedReportRoute.Serve(r, func(ctx context.Context, q reportQuery) (overview.Report, error) {
		_, report := d.report(ctx, &q)
		return report, nil
	})
	selectedListRoute.Serve(r, func(ctx context.Context, s selection) (client.VolumeList, error) { return d.volumeList(ctx, &s), nil })
	removedRoute.Serve(r, func(ctx context.Context, _ relay.None) (client.VolumeList, error) { return d.keptHere(ctx), nil })
	farReportRoute.Serve(r, func(ctx context.Context, q relay.None) (overview.Report, error) {
		id, err := operation.ParseServer(relay.CallOf(ctx).Volume.Name)
		if err != nil {
			return overview.Report{}, err
		}
		return reportRoute.Call(ctx, r, id, q)
	})
	listRoute.Serve(r, func(ctx context.Context, q listQuery) (client.VolumeList, error) {
		return d.List(ctx, bool(q.Here)), nil
	})
	volume.StatusRoute.Serve(r, func(ctx context.Context, q volume.StatusQuery) (client.Status, error) { return d.StatusOf(ctx, q), nil })
}

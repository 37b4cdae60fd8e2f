package server

import (
	"context"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
)

// These routes carry the commands that a server sends on its own initiative, as steps of its own work. Package admin
// serves them with the same functions as the operator's commands. Unlike the operator's commands they are not
// forwarded, so the caller chooses the server.
var (
	SetRoute      = relay.Route[client.SetRequest, client.SetReport]{Path: "/v1/volumes/{name}/set", Long: true}
	SnapshotRoute = relay.Route[client.SnapshotRequest, client.SnapshotReport]{Path: "/v1/volumes/{name}/bookmark", Long: true}
	RenameRoute   = relay.Route[client.RenameRequest, client.RenameReport]{Path: "/v1/volumes/{name}/rename", Long: true}
	RemoveRoute   = relay.Route[client.RemoveRequest, client.RemoveReport]{Path: "/v1/volumes/{name}/remove", Long: true}
)

// These routes carry the queries of peers that this package answers itself, without package admin.
var (
	exportsRoute = relay.Route[relay.None, []string]{Path: "GET /v1/exports"}
	eventsRoute  = relay.Route[url.Values, client.EventLog]{Path: "GET /v1/events/log?here"}
)

func (s *Server) serveRoutes() {
	jobsRoute.Serve(s.Relay, func(_ context.Context, all bool) ([]client.Job, error) { return s.host.Jobs.List(all), nil })
	exportsRoute.Serve(s.Relay, func(context.Context, relay.None) ([]string, error) { return s.Exports(), nil })
	eventsRoute.Serve(s.Relay, func(ctx context.Context, parameters url.Values) (client.EventLog, error) {
		q, err := client.ParseEventQuery(parameters)
		return s.EventLog(ctx, &q, true), err
	})
}

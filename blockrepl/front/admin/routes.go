package admin

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: the plugs and routes_*.go. Does: joins them into the one table of routes. Goes to: the router and the
// access check in gate.go, and every description of the API.

// Routes returns the table of routes of a server with these features. It needs no server.
func Routes(features ...operation.Feature) []operation.Route {
	d := &API{host: new(operation.Host)}
	d.plugIn(features)
	return d.table()
}

func (d *API) plugIn(features []operation.Feature) {
	for _, feature := range features {
		d.host.Plugs = append(d.host.Plugs, feature(d.host))
	}
}

// table returns the routes, with handlers that work on d. Routes calls it on an empty API, so a row may use the fields
// of d only when it serves a request.
func (d *API) table() []operation.Route {
	var plugged []operation.Route
	for _, p := range d.host.Plugs {
		plugged = append(plugged, p.Routes()...)
	}
	for i := range plugged {
		rt := &plugged[i]
		if rt.Changes && rt.Run != nil {
			rt.Handler = rt.Strict()
		}
	}
	return slices.Concat(
		d.statusRoutes(),
		d.passOnRoutes(),
		d.openAPIRoutes(),
		d.profileRoutes(),
		programRoutes(),
		plugged,
	)
}

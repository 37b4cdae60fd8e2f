package admin

import (
	"net/http"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin/web"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

// statusRoutes returns the routes that show the whole cluster: its status, lists, events, metrics and page.
func (d *API) statusRoutes() []operation.Route {
	metrics := sync.OnceValue(d.metrics)
	page := operation.Raw[operation.None, operation.None](func(w http.ResponseWriter, r *http.Request) { d.page.ServeHTTP(w, r) })
	only := operation.Parameter{Name: client.OnlyParameter, Type: operation.Text, Summary: "Only the volumes with these names or uuids, separated by commas."}
	return []operation.Route{{
		Pattern: "GET /healthz", Action: access.Enter, Monitoring: true, AtDoor: true,
		Summary: "Check that the server's process runs.",
		Handler: operation.Raw[operation.None, operation.None](func(w http.ResponseWriter, _ *http.Request) { healthz(w) }).Answering("text/plain"),
	}, {
		Pattern: "GET /v1/status", Action: access.See, Filtered: true, Monitoring: true, AtDoor: true,
		Summary: "Show the status of this server and its volumes, or of the whole cluster.",
		Query: []operation.Parameter{
			{Name: "cluster", Type: operation.Flag, Summary: "Ask all servers, and answer with the status of the cluster."},
			{Name: "detail", Type: operation.Text, Summary: "With cluster: the volume that gets its full status."},
			only,
			{Name: client.AllServersParameter, Type: operation.Flag, Summary: "With cluster and only: ask every server, and not only the volumes' members."},
			{Name: "volume", Type: operation.Text, Summary: "Without cluster: only this volume."},
			{Name: "space", Type: operation.Flag, Summary: "With volume: add the space that it uses."},
		},
		Handler: operation.Raw[operation.None, client.Status](d.serveStatus).Or(operation.TypeOf[client.ClusterStatus]()),
	}, {
		Pattern: "GET /v1/report", Action: access.See, Internal: true,
		Summary: "Show this server's part of the cluster's status.",
		Handler: get(func(r *http.Request) (overview.Report, error) {
			return d.Report(r.Context()), nil
		}),
	}, {
		Pattern: "GET " + client.OfferPath, Action: access.See, Filtered: true, Internal: true,
		Summary: "Show the space that the disks have for new volumes.",
		Query: []operation.Parameter{
			{Name: "copies", Type: operation.Number, Summary: "The copies of each volume."},
			{Name: "tag", Type: operation.List, Summary: "A tag that their disks must have. May be repeated."},
			{Name: "apart", Type: operation.Text, Summary: "The label in which the places of their servers must differ."},
		},
		Handler: get(d.offer),
	}, {
		Pattern: "GET /v1/volumes", Action: access.See, Filtered: true,
		Summary: "List the volumes, and the removed ones that can be restored.",
		Query: []operation.Parameter{
			only,
			{Name: client.NameParameter, Type: operation.Text, Summary: "Only the volumes whose name or label contains this text, or matches this pattern."},
			{Name: client.GroupParameter, Type: operation.Text, Summary: "Only the volumes of this group. The request is refused unless a majority of the servers answers."},
			{Name: client.LimitParameter, Type: operation.Number, Summary: "The most volumes on one page."},
			{Name: client.AfterParameter, Type: operation.Text, Summary: "Where the page begins: the field next of the previous page."},
			{Name: "here", Type: operation.Flag, Summary: "Only the volumes of this server."},
		},
		Handler: operation.Raw[operation.None, client.VolumeList](d.serveList),
	}, {
		Pattern: "GET /v1/events", Action: access.See, Filtered: true, AtDoor: true,
		Summary: "List this server's recent events.",
		Handler: get(func(r *http.Request) ([]client.StateChange, error) {
			return d.viewOf(r.Context()).events(d.server.Events()), nil
		}),
	}, {
		Pattern: "GET /v1/events/log", Action: access.See, Filtered: true, AtDoor: true,
		Summary: "List the stored events of all servers.",
		Query: []operation.Parameter{
			{Name: "volume", Type: operation.Text, Summary: "Only the events of this volume."},
			{Name: "since", Type: operation.Text, Summary: "Only the events since this time, such as 2026-01-31T15:04:05Z."},
			{Name: "after", Type: operation.List, Summary: "SERVER:ID. Only that server's later events. May be given once for each server."},
			{Name: "here", Type: operation.Flag, Summary: "Only the events of this server."},
		},
		Handler: operation.Raw[operation.None, client.EventLog](d.eventLog),
	}, {
		Pattern: "GET /v1/jobs", Action: access.Watch, Filtered: true, AtDoor: true,
		Summary: "List the background jobs of all servers.",
		Query: []operation.Parameter{{Name: "all", Type: operation.Flag, Summary: "Include the housekeeping jobs that neither fail nor hang."},
			{Name: "here", Type: operation.Flag, Summary: "Only the jobs of this server."}},
		Handler: get(func(r *http.Request) (client.JobList, error) {
			all := d.server.Jobs(r.Context(), r.URL.Query().Has("all"), r.URL.Query().Has(relay.Passed) || r.URL.Query().Has("here"))
			var visible []string
			for _, p := range d.host.Plugs {
				if p.VisibleJobs != nil {
					visible = append(visible, p.VisibleJobs(r.Context())...)
				}
			}
			return d.viewOf(r.Context()).jobs(all, visible), nil
		}),
	}, {
		Pattern: "GET /metrics", Action: access.See, Filtered: true, Monitoring: true, AtDoor: true,
		Summary: "Show this server's metrics for Prometheus.",
		Query:   []operation.Parameter{{Name: "brief", Type: operation.Flag, Summary: "Fewer series for each volume."}},
		Handler: operation.Raw[operation.None, operation.None](func(w http.ResponseWriter, r *http.Request) { metrics().ServeHTTP(w, r) }).Answering("text/plain"),
	}, {
		Pattern: "GET /{$}", Action: access.Watch, Internal: true, Monitoring: true,
		Summary: "Show the page.",
		Handler: page.Answering("text/html"),
	}, {
		// A form changes nothing by itself. The page sends its command to the API, with the identity of the browser.
		Pattern: "POST /{$}", Action: access.Watch, Internal: true,
		Summary: "Preview or confirm a form of the page.",
		Handler: page.Answering("text/html"),
	}, {
		Pattern: "GET " + web.Path, Action: access.Watch, Internal: true, Monitoring: true,
		Summary: "Serve the page's assets and updates.",
		Handler: page,
	}}
}

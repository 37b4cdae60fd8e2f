package admin

import (
	"io/fs"
	"log/slog"
	"net/http"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin/web"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/status"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Comes from: the program that runs a server. Does: builds the API, and starts its plugs. Goes to:
// gate.go, which serves the requests.

// Options configures an API.
type Options struct {
	Logger *slog.Logger // logs commands; may be nil
	// LimitedDoors returns, for the status, the doors (proxies) that are not members of the cluster. It may be nil.
	LimitedDoors func() []client.ServerStatus
	Pprof        bool // serve Go's profiles at /debug/pprof
	// MaxConnections is the server's limit of NBD connections, for the status.
	MaxConnections int
	// Certificates returns the certificates that the server depends on, for the status and the metrics. It may be nil.
	Certificates func() []client.CertificateStatus
	// Root is the host's file system, in which the status finds the kernel's reports. It may be nil.
	Root fs.FS
	// Reconnect becomes operation.Host.Reconnect. It may be nil.
	Reconnect func(client.ReconnectRequest) client.ReconnectReport
	// Intercept, if not nil, sees each request that has passed the access check. If it reports true, it has answered the
	// request in place of the route's handler.
	Intercept func(http.ResponseWriter, *http.Request, *Request) bool
	// Finished, if not nil, is called with each request once its outcome is known. It must not block.
	Finished func(*Request)
}

// API is the http.Handler of a server's admin API. It is safe for concurrent use.
type API struct {
	*status.Reporter

	server *server.Server
	host   *operation.Host
	page   http.Handler
	opt    Options

	routes []operation.Route
	router *http.ServeMux
	// programHandlers maps the Pattern of a row of programRoutes to the http.HandlerFunc that Handle has given it.
	programHandlers sync.Map
}

// New returns the API of a server, which need not be started yet. The API also handles commands that peers
// forward.
func New(s *server.Server, o Options, features ...operation.Feature) *API {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	d := &API{server: s, opt: o}
	d.host = &operation.Host{Server: s, Log: o.Logger, Front: d, Reconnect: o.Reconnect}
	d.Reporter = status.New(d.host, status.Options{LimitedDoors: o.LimitedDoors, MaxConnections: o.MaxConnections, Certificates: o.Certificates, Root: o.Root})
	d.page = web.New(pageSource{d})
	d.plugIn(features)
	for _, p := range d.host.Plugs {
		if p.Start != nil {
			p.Start()
		}
	}
	d.routes = d.table()
	s.DeclareEvents(operation.EventsOf(d.routes))
	d.router = newRouter(d.routes)
	s.Relay.SetClassifier(operation.Classify)
	d.ServePeers()
	s.SetHandler(d)
	for _, p := range d.host.Plugs {
		if p.Ready != nil {
			p.Ready()
		}
	}
	return d
}

// Host returns what the features are plugged into.
func (d *API) Host() *operation.Host { return d.host }

package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/balance"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin/web"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/front/restorejob"
	"github.com/blockrepl/blockrepl/blockrepl/front/standby"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: package client, over HTTP. Does: routes requests to the server and its volumes. Goes to: JSON
// in the types of package client. Access control is up to the program (see guard.go).

// Options configures an API.
type Options struct {
	Logger *slog.Logger // logs commands; may be nil
	// LimitedDoors returns, for the status, the doors (gateways) that are not members of the cluster. It may be nil.
	LimitedDoors func() []client.ServerStatus
	Pprof        bool // serve Go's profiles at /debug/pprof
	// MaxConnections is the server's limit of NBD connections, for the status.
	MaxConnections int
	// Certificates returns the certificates that the server depends on, for the status and the metrics. It may be nil.
	Certificates func() []client.CertificateStatus
}

// API is the http.Handler of a server's admin API. It is safe for concurrent use.
type API struct {
	server   *server.Server
	populate *populate.Service
	restores *restorejob.Service
	standby  *standby.Service
	balancer *balance.Balancer
	opt      Options
	mux      *http.ServeMux
	// epochs caches the epoch of each quarantine's first record. Quarantines never change, and each read of a
	// damaged block costs pebble about 50 ms.
	epochs sync.Map // maps a quarantineKey to the epoch as a string
	// pollSlots is a semaphore that bounds how many polls of the whole cluster run at once.
	pollSlots chan struct{}
}

// New returns the API of a server, which need not be started yet. The API also handles commands that peers
// forward.
func New(s *server.Server, o Options) *API {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	d := &API{server: s, populate: populate.New(s), restores: restorejob.New(s), opt: o, mux: http.NewServeMux(), pollSlots: make(chan struct{}, pollsMax)}
	d.balancer, d.standby = d.newBalancer(), standby.New(s, d.resize)
	d.mux.HandleFunc("GET /v1/status", d.status)
	d.mux.HandleFunc("GET /v1/report", func(w http.ResponseWriter, r *http.Request) {
		_, report := d.report(r.Context(), &reportQuery{})
		answer(w, report)
	})
	d.mux.HandleFunc("GET /v1/events", func(w http.ResponseWriter, _ *http.Request) { answer(w, s.Events()) })
	d.mux.HandleFunc("GET /v1/events/log", d.eventLog)
	d.mux.HandleFunc("GET /v1/jobs", func(w http.ResponseWriter, r *http.Request) {
		answer(w, s.Jobs(r.Context(), r.URL.Query().Has("all"), r.URL.Query().Has(relay.Passed)))
	})
	metrics := sync.OnceValue(d.metrics)
	d.mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) { metrics().ServeHTTP(w, r) })

	command(d, "promote", d.promote)
	command(d, "forget", d.forget)
	command(d, "resolve", d.resolve)
	command(d, "member", d.member)
	command(d, "resize", unlessStandby(d.resize))
	command(d, "set", d.set)
	command(d, "bookmark", d.snapshot)
	command(d, "rollback", unlessStandby(d.populate.RollBack))
	command(d, "verify", d.verify)
	command(d, "init", unlessStandby(d.init))
	command(d, "drop", d.drop)
	command(d, "fence", unlessStandby(d.fence))

	d.query("bookmarks", serveSnapshots)
	d.query("diff", serveDiff)
	d.mux.HandleFunc("GET /v1/volumes/{name}/presence", d.presence)
	d.query("journal", streamJournal)
	d.query("journal/info", d.journalInfo)
	d.query("journal/verify", journalVerify)
	page := web.New(withDoors{d})
	d.mux.Handle("GET /{$}", page)
	d.mux.Handle("POST /{$}", page)
	d.mux.Handle("GET "+web.Path, page)
	d.volumeCommands()
	d.cloneCommands()
	d.benchCommands()
	d.groupCommands()
	d.serverCommands()
	d.revokeCommands()
	d.fleetCommands()
	d.archiveCommands()
	d.restoreJobCommands()
	d.standbyCommands()
	d.mux.HandleFunc("/v1/servers/{server}/{path...}", d.named)
	if o.Pprof {
		d.profileRoutes()
	}
	d.serveRoutes()
	s.SetHandler(d)
	return d
}

// ServeHTTP implements http.Handler.
func (d *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := checkUUID(r)
	if err == nil {
		r, err = d.identify(r)
	}
	if err != nil {
		refuse(w, err)
		return
	}
	d.mux.ServeHTTP(w, r)
}

// Handle adds a route that the calling program serves itself. Peers can reach the route too.
func (d *API) Handle(pattern string, h http.HandlerFunc) { d.mux.Handle(pattern, h) }

// forwardable lists the commands and queries that a server without the volume forwards to a server that has it. All
// other requests act on the server that receives them.
var forwardable = []string{"forget", "member", "resolve", "resize", "set", "bookmark", "rollback", "drill", "fence", "bookmarks", "diff", "current-backup"}

// repeatable lists the commands that are forwarded to a peer if this server's copy is removed before they take effect,
// as happens in a drain.
var repeatable = []string{"resize", "set", "bookmark"}

// command registers do as the handler of POST /v1/volumes/{name}/{what}.
func command[Request, Report any](d *API, what string, do func(context.Context, *volume.Volume, Request) (Report, error)) {
	d.mux.HandleFunc("POST /v1/volumes/{name}/"+what, func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		if err == nil && slices.Contains(forwardable, what) && d.forwardToHolder(w, r, relay.Sought, body) {
			return
		}
		if err == nil && what == "verify" && d.verifyElsewhere(w, r, body) {
			return
		}
		v := d.find(w, r)
		if v == nil {
			return
		}
		log := d.opt.Logger.With("volume", v.Name())
		var q Request
		if err == nil {
			err = readBody(bytes.NewReader(body), &q)
		}
		if p, ok := any(&q).(*client.PromoteRequest); ok {
			p.Automatic = r.URL.Query().Has(client.AutomaticParameter)
		}
		var report Report
		if err == nil {
			report, err = do(r.Context(), v, q)
		}
		if to := elsewhere(r, err); !to.IsZero() {
			log.Info("command passed on", "command", what, "server", to.String())
			d.forwardTo(w, r, to, d.forwardedPath(targetOf(r), what), body, err.Error()+"; ")
			return
		}
		if slices.Contains(repeatable, what) && stoppedBeforeEffect(err) && d.forwardToHolder(w, r, relay.Sought, body) {
			return
		}
		if err != nil {
			log.Warn(failureMessage(err), "command", what, "err", err)
			d.refuseWithAdvice(r.Context(), w, v, err)
			return
		}
		if p, ok := any(report).(client.PromoteReport); ok && !p.Allowed {
			log.Warn("command refused", "command", what, "err", p.Reason)
		} else if !isDryRun(body) {
			log.Info("command done", "command", what)
		}
		answer(w, report)
	})
}

// query serves GET /v1/volumes/{name}/{what}.
func (d *API) query(what string, do func(http.ResponseWriter, *http.Request, *volume.Volume) error) {
	d.mux.HandleFunc("GET /v1/volumes/{name}/"+what, func(w http.ResponseWriter, r *http.Request) {
		if slices.Contains(forwardable, what) && d.forwardToHolder(w, r, relay.Passed, nil) {
			return
		}
		v := d.find(w, r)
		if v == nil {
			return
		}
		if err := do(w, r, v); err != nil {
			d.refuseWithAdvice(r.Context(), w, v, err)
		}
	})
}

func (d *API) find(w http.ResponseWriter, r *http.Request) *volume.Volume {
	t := targetOf(r)
	v, err := d.mustBeLocal(t)
	if err == nil {
		return v
	}
	var names []string
	for _, v := range d.server.Volumes() {
		names = append(names, v.Name())
	}
	status, e := classify(err)
	if len(names) > 0 {
		e.Next = "its volumes are: " + units.Some(names, namesListedMax)
	}
	if q := r.URL.Query(); !q.Has(relay.Passed) && !q.Has(relay.Sought) {
		if has, ok := d.holder(r.Context(), t, false); ok {
			e.Next = fmt.Sprintf("server %s has it: add --server %[1]s", has)
		} else if why := d.server.Lifecycle().WhyMissing(r.Context(), t.name, t.id); why != nil {
			status, e = classify(why)
		}
	}
	answerError(w, status, e)
	return nil
}

func readBody(body io.Reader, into any) error {
	dec := json.NewDecoder(body)
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return nil
}

func answer(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", mediaType)
	// An error here means that the client has gone.
	_ = json.NewEncoder(w).Encode(v)
}

func answerError(w http.ResponseWriter, status int, e client.CommandError) {
	w.Header().Set("Content-Type", mediaType)
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(e) // an error means that the client has gone
}

package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/front/clusterops"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/report/hook"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/limited"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
	systemd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/lmittmann/tint"
)

// These limits divide the 10 seconds that a shutdown may take.
const (
	stopWait  = 8500 * time.Millisecond // for handing over mastership, applying records and the last checkpoint
	drainWait = 3 * time.Second         // for NBD requests in flight, during stopWait; then connections close without a reply
	adminWait = time.Second             // for pending admin requests and the hook, after the two waits above
)

// Options configures Run.
type Options struct {
	Load     func() (*config.Config, error) // returns a validated configuration; called at startup and on every SIGHUP
	Log      io.Writer
	Version  string // reported in the status and the log
	Handover bool   // hand mastership to a slave on SIGTERM
	SetupErr error  // a setting of the process that has failed; the server logs it, and starts
	// Supervisor, if not nil, takes the place of SIGTERM: the server ignores that signal, and stops when reading from
	// Supervisor ends.
	Supervisor io.Reader
}

// Run runs a server until SIGINT or SIGTERM arrives, ctx is cancelled, or a listener fails.
func Run(ctx context.Context, o Options) error {
	hups := make(chan os.Signal, 1) // signals during startup or a reload coalesce into one more reload
	signal.Notify(hups, syscall.SIGHUP)
	defer signal.Stop(hups)
	cfg, err := o.Load()
	if err != nil {
		return err
	}
	stops, warnings := cfg.CheckStart()
	if len(stops) > 0 { // ExitError, so that systemd restarts the server: the problem may pass
		return &term.Failure{Code: term.ExitError, Err: cfg.JoinErrors(stops)}
	}
	level := new(slog.LevelVar)
	level.Set(cfg.Level())
	d := &process{cfg: cfg, log: newLogger(o.Log, cfg, level), version: o.Version, handover: o.Handover, hups: hups}
	for _, err := range warnings {
		d.log.Error("the server starts despite this", "err", err)
	}
	if o.SetupErr != nil {
		d.log.Info("the process is not fully set up", "err", o.SetupErr)
	}
	warnOfTypos(d.log, cfg)
	d.reloads, err = newReloader(cfg, d.log, level, o.Load, d.notify)
	if err != nil {
		return err
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	if o.Supervisor != nil {
		return d.run(ctx, supervised(signals, o.Supervisor))
	}
	return d.run(ctx, signals)
}

// supervised returns signals without SIGTERM, and delivers a SIGTERM of its own when reading from supervisor ends. At a
// host's shutdown systemd signals all processes of a container at once, but the server must keep running until its
// volumes are unmounted.
func supervised(signals <-chan os.Signal, supervisor io.Reader) <-chan os.Signal {
	stop := make(chan os.Signal, 2)
	go func() { // both goroutines may run until the process exits
		_, _ = io.Copy(io.Discard, supervisor) // a read error counts as the supervisor's exit too
		stop <- syscall.SIGTERM
	}()
	go func() {
		for s := range signals {
			if s != syscall.SIGTERM {
				stop <- s
				return
			}
		}
	}()
	return stop
}

// process is a running server with its NBD and HTTP front ends.
//
// Shutdown order: stop reading NBD requests, and hand over mastership while in-flight requests complete; stop
// replication; close the admin server last, so that the operator can watch until the end.
type process struct {
	cfg      *config.Config
	log      *slog.Logger
	version  string
	handover bool
	reloads  *reloader
	hups     <-chan os.Signal

	server  *server.Server
	api     *admin.API
	remote  *remoteListener // nil without TLS between servers
	nbd     *nbd.Server
	exports *exports
	users   *localUsers
	doors   *limited.Host
	serving chan struct{} // closed once api is set
	hook    *hook.Runner
	http    map[string]*http.Server // by service: admin, metrics and, with peer TLS, remote
	wg      sync.WaitGroup          // counts the goroutines that serve the listeners
	failed  chan error              // receives the error of the first listener that fails; capacity 1
}

func (d *process) run(ctx context.Context, signals <-chan os.Signal) error {
	open, err := openListeners(ctx, d.cfg)
	if err != nil {
		return err
	}
	defer open.close()
	defer boundHeap()()
	options := d.cfg.ServerOptions(d.reloads.keys.peerTLS(), d.log)
	options.Version = d.version
	if options.Archive, err = d.cfg.Archive.Options(); err != nil {
		return err
	}
	if d.users, err = newLocalUsers(d.cfg, d.log); err != nil {
		return err
	}
	if options.TLS != nil {
		d.remote = newRemoteListener()
		options.Guest = d.guest
	} else {
		options.AdmitPeer = d.users.admitPeer
	}
	d.doors = d.newLimitedHost()
	d.serving = make(chan struct{})
	var outside *limited.Cluster
	_, d.reloads.limited = d.reloads.keys.now().peers.Limit()
	if d.reloads.limited {
		outside = d.becomeLimited(&options)
	}
	d.hook = hook.New(d.log)
	defer d.endHook(0) // closes the hook if run returns without calling stop
	d.hook.Set(d.cfg.Hook.Options())
	options.OnEvent = d.hook.Enqueue
	d.reloads.hook = d.hook
	options.Tunnel = func(ctx context.Context, conn net.Conn, from record.ServerID, certified bool) {
		d.exports.door.Serve(ctx, conn, from, certified)
	}
	if d.server, err = server.NewServer(options); err != nil {
		return err
	}
	d.exports = newExports(d.server, d.reloads.admission, d.reloads.cfg.Load, d.log)
	d.exports.keys = d.reloads.keys
	if outside != nil {
		d.exports.outside = outside
		d.exports.reach = outside
		d.exports.admission.projects = nil
	}
	if err := d.server.Start(ctx); err != nil {
		return err
	}
	d.exports.admission.followProjects(d.server, d.log)
	watching, endWatching := context.WithCancel(context.WithoutCancel(ctx))
	defer endWatching()
	if d.exports.tenants, err = openTenants(watching, d.cfg.Data, d.exports.door.Release, d.log); err != nil {
		return errors.Join(err, d.stop(false))
	}
	d.cfg.MarkMemberships(func(volume string) bool { return d.server.Volume(volume) != nil })
	if err := d.startServing(ctx, open); err != nil {
		return errors.Join(err, d.stop(false))
	}
	d.log.Info("serving", "cluster", d.cfg.Cluster, "server", d.cfg.ID, "version", d.version, "volumes", len(d.server.Volumes()),
		"nbd", addresses(open.of("nbd")), "peers", string(d.cfg.Peers), "admin", addresses(open.of("admin")))
	left := findUnapplied(ctx, d.cfg, d.cfg, ownState(d.api))
	left.warn(d.log)
	for _, text := range slices.Concat(d.cfg.ExpiryWarnings(time.Now()), warningsInTime(d.cfg.SpaceWarnings)) {
		d.log.Warn(text)
	}
	d.notify(systemd.SdNotifyReady)
	reloading, endReloads := context.WithCancel(ctx)
	clusterops.Balancer(d.api.Host()).Set(d.cfg.Balance == config.BalanceAuto)
	d.reloads.keys.watch(d.server.Host().Jobs, d.server.Emit)
	if outside != nil {
		outside.Start(d.server.Host().Jobs)
	}
	d.reloads.start(reloading, d.hups)
	handover := false
	select {
	case s := <-signals:
		handover = d.handover && s == syscall.SIGTERM
		d.log.Info("stopping", "signal", s.String(), "handover", handover)
	case <-ctx.Done():
		d.log.Info("stopping", "reason", context.Cause(ctx))
	case err = <-d.failed:
		d.log.Error("stopping", "err", err)
	}
	endReloads()
	d.notify(systemd.SdNotifyStopping)
	err = errors.Join(err, d.stop(handover))
	d.reloads.wait()
	return err
}

// startServing starts the NBD and HTTP servers.
func (d *process) startServing(ctx context.Context, open *listeners) (err error) {
	d.users.trail = d.server.Audit()
	if d.nbd, err = newNBDServer(d.cfg, d.exports, d.reloads, d.log); err != nil {
		return err
	}
	options := admin.Options{Logger: d.log, Pprof: d.cfg.Pprof, MaxConnections: d.cfg.Limits.Capacity().Connections,
		Certificates: d.reloads.keys.certificates, LimitedDoors: d.limitedDoors, Reconnect: d.reloads.admission.reconnect, Root: os.DirFS("/")}
	if d.reloads.limited {
		options.Intercept = d.answerAsLimitedDoor
	}
	d.api = admin.New(d.server, options, plugs.All()...)
	close(d.serving)
	d.reloads.keys.attach(d.nbd, d.server.Trust())
	(&renewals{keys: d.reloads.keys, server: d.server}).register(d.api)
	d.exports.registerImport(d.api)
	d.exports.registerExpect(d.api)
	d.reloads.register(d.api)
	d.http = map[string]*http.Server{"admin": newLocalServer(d.api, d.api.RecordRefusal), "metrics": newMetricsServer(d.reloads.cfg.Load, d.api)}
	if d.remote != nil {
		d.http["remote"] = d.remote.server(d.cfg.Cluster, d.server.Trust(), d.api)
	}
	d.failed = make(chan error, 1)
	d.reloads.server = d.server
	d.reloads.api = d.api
	d.reloads.invited.open(d.cfg.Data, time.Now(), d.log)
	d.reloads.open = open
	d.reloads.serve = func(ln listener) { d.serve(ctx, ln) }
	d.resumeClients(ctx, open.kept)
	for _, service := range services {
		for _, ln := range open.of(service) {
			d.serve(ctx, ln)
		}
	}
	if d.remote != nil {
		d.serve(ctx, listener{d.remote, "remote", ""})
	}
	return nil
}

// serve accepts connections from ln until it is closed. Any other error stops the server.
func (d *process) serve(ctx context.Context, ln listener) {
	d.warnOpen(ln)
	d.wg.Go(func() {
		var err error
		switch ln.service {
		case "nbd":
			err = d.nbd.Serve(ctx, d.reloads.open.confine(ln, d.users.guard(ln), d.log))
		case "metrics":
			err = d.http[ln.service].Serve(admin.ListenMetrics(ln.Listener))
		default:
			err = d.http[ln.service].Serve(d.users.guard(ln))
		}
		if errors.Is(err, http.ErrServerClosed) || errors.Is(err, nbd.ErrServerClosed) || errors.Is(err, net.ErrClosed) { // closed by shutdown or a reload
			return
		}
		select {
		case d.failed <- err:
		default: // another listener's error is already in the channel
		}
	})
}

// warnOpen logs a warning if anyone on the network can write through ln.
func (d *process) warnOpen(ln listener) {
	certified := d.cfg.NBDTLS.Mode == "require" && d.cfg.NBDTLS.CA != ""
	if ln.service == "nbd" && !certified && ln.addr != "" && !ln.addr.Local() {
		d.log.Warn("anyone who reaches this address can read and write: set [nbd_tls] mode = \"require\", or restrict access to the network", "nbd", ln.Addr().String())
	}
}

// stop shuts down gracefully and waits.
func (d *process) stop(handover bool) error {
	d.server.Gateways().HandOver(context.Background()) // first, because a gateway needs this server in order to release its volumes
	d.server.Host().AwaitSaves()
	began := time.Now()
	d.keepClients() // hand the local clients' sockets to systemd first, while their requests can still be answered
	drained := make(chan struct{})
	go func() { // this goroutine finishes the NBD requests in flight, and ends within drainWait
		defer close(drained)
		if d.nbd == nil {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), drainWait)
		defer cancel()
		if err := d.nbd.Shutdown(ctx); err != nil {
			d.log.Warn("requests under way got no reply; clients send them again", "err", err)
		}
	}()
	ctx, cancel := context.WithDeadline(context.Background(), began.Add(stopWait))
	defer cancel()
	err := d.server.Stop(ctx, handover)
	<-drained
	d.wg.Go(func() { d.endHook(adminWait) })
	for _, srv := range d.http {
		ctx, cancel := context.WithTimeout(context.Background(), adminWait)
		if srv.Shutdown(ctx) != nil {
			srv.Close() // cuts off a client that keeps its request open, as one that watches events
		}
		cancel()
	}
	d.wg.Wait()
	if err != nil {
		return fmt.Errorf("stop: %w", err)
	}
	d.log.Info("stopped", "took", time.Since(began))
	return nil
}

// endHook waits for the hook to handle pending events, and kills it after wait.
func (d *process) endHook(wait time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	d.hook.Close(ctx)
}

// notify sends state to systemd. It does nothing outside systemd.
func (d *process) notify(state string) {
	if _, err := systemd.SdNotify(false, state); err != nil {
		d.log.Warn("systemd was not notified", "state", state, "err", err)
	}
}

func addresses(ls []listener) (out []string) {
	for _, ln := range ls {
		out = append(out, ln.Addr().String())
	}
	return out
}

// newNBDServer returns an NBD server that exports the server's volumes.
func newNBDServer(cfg *config.Config, e *exports, r *reloader, log *slog.Logger) (*nbd.Server, error) {
	mode := map[string]nbd.TLSMode{"off": nbd.TLSOff, "allow": nbd.TLSAllow, "require": nbd.TLSRequire}[cfg.NBDTLS.Mode]
	limits := cfg.Limits.Capacity()
	return nbd.NewServer(nbd.Options{
		Exports: e, Logger: log, TLSMode: mode, TLS: r.keys.now().clients.NBDTLS(),
		Limits: nbd.Limits{MaxClients: limits.Connections, MaxHandshakes: limits.Handshakes, MaxBytes: memory.Requests},
	})
}

// newLogger returns a JSON or text logger; text is coloured on a terminal. level may change at run time.
func newLogger(w io.Writer, cfg *config.Config, level slog.Leveler) *slog.Logger {
	if cfg.Log == "json" {
		return slog.New(slog.NewJSONHandler(w, &slog.HandlerOptions{Level: level}))
	}
	if !term.UseColour(w) {
		return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level}))
	}
	return slog.New(tint.NewTextHandler(w, &tint.Options{Level: level, TimeFormat: "15:04:05.000"}))
}

package daemon

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl"
	"github.com/blockrepl/blockrepl/blockrepl/admin"
	"github.com/blockrepl/blockrepl/blockrepl/balance"
	"github.com/blockrepl/blockrepl/blockrepl/hook"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cert"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/blockrepl/blockrepl/nbd"
	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// Comes from: SIGHUP. Does: reads the configuration again and checks it whole, then
// exchanges what can change while the server runs. Goes to: the doors for clients and
// peers, permissions, the log; what cannot change is named (reload_diff.go).

// reloader holds what of the configuration is in force, and exchanges it.
//
// One goroutine, of start: it carries out one reload after the other. It ends with
// its context, and never changes anything after that.
type reloader struct {
	load   func() (*config.Config, error) // the same file, flags and environment, checked
	notify func(state string)             // tells systemd
	log    *slog.Logger
	level  *slog.LevelVar

	admission *admission
	peers     *cert.Rotating // nil: peers speak plain TCP
	// Set before start.
	server *blockrepl.Server
	door   *admin.Door
	nbd    *nbd.Server
	hook   *hook.Runner
	keeper *balance.Keeper
	open   *listeners
	serve  func(listener) // takes connections from one that was opened

	invited invitations
	cfg     atomic.Pointer[config.Config] // what cannot change is as at the start; only the goroutine changes it
	keys    *keys
	ends    atomic.Pointer[map[string]time.Time] // of the certificates in force, by door
	done    chan struct{}                        // closed when the goroutine has ended
}

// keys are the TLS configurations of both doors, nil where there is none. They are
// read once, so that what is checked is what is used.
type keys struct {
	clients, peers *tls.Config
}

// loadKeys reads the keys of cfg; peers must be servers of cluster.
func loadKeys(cfg *config.Config, cluster string) (*keys, error) {
	clients, err := cfg.NBDTLS.Load()
	if err != nil {
		return nil, err
	}
	peers, err := cfg.PeerTLS.Load(cluster)
	return &keys{clients, peers}, err
}

// newReloader takes cfg as what is in force.
func newReloader(cfg *config.Config, log *slog.Logger, level *slog.LevelVar, load func() (*config.Config, error), notify func(string)) (*reloader, error) {
	k, err := loadKeys(cfg, cfg.Cluster)
	if err != nil {
		return nil, err
	}
	r := &reloader{
		load: load, notify: notify, log: log, level: level, keys: k, done: make(chan struct{}),
		admission: newAdmission(newPermissions(cfg.NBDTLS.Clients)),
	}
	r.use(cfg)
	if k.peers != nil {
		r.peers = cert.NewRotating(k.peers)
	}
	return r, nil
}

// use takes cfg as what is in force, its certificates included.
func (r *reloader) use(cfg *config.Config) {
	ends := cfg.CertificateEnds()
	r.ends.Store(&ends)
	r.cfg.Store(cfg)
}

// peerTLS is what links between servers use, nil for plain TCP.
func (r *reloader) peerTLS() *tls.Config {
	if r.peers == nil {
		return nil
	}
	return r.peers.Config()
}

// start carries out each signal of hups, until ctx ends. What comes during a reload
// waits in hups, which has room for one.
func (r *reloader) start(ctx context.Context, hups <-chan os.Signal) {
	go func() { // ends with ctx; wait waits for it
		defer close(r.done)
		for {
			select {
			case <-hups:
				r.reload(ctx)
			case <-ctx.Done():
				return
			}
		}
	}()
}

// reloadStopWait bounds how long a stop waits for a reload that reads a file which
// does not come, as of a network that is away: the process ends all the same.
const reloadStopWait = 500 * time.Millisecond

// wait returns when the goroutine has ended, after its context has.
func (r *reloader) wait() {
	t := time.NewTimer(reloadStopWait)
	defer t.Stop()
	select {
	case <-r.done:
	case <-t.C:
		r.log.Warn("a reload was still reading its files, and is abandoned")
	}
}

// reload reads everything before it changes anything.
func (r *reloader) reload(ctx context.Context) {
	r.notify(systemd.SdNotifyReloading + "\n" + systemd.SdNotifyMonotonicUsec())
	next, err := r.read(ctx)
	if ctx.Err() != nil {
		return // the server stops; systemd has been told
	}
	if err == nil {
		err = r.apply(ctx, next)
	}
	if err == nil {
		for _, text := range r.cfg.Load().ExpiryWarnings(time.Now()) {
			r.log.Warn(text)
		}
	} else {
		r.log.Error("configuration not reloaded; nothing has changed", "err", strings.Join(term.AsFailure(err).Lines(), "; "))
	}
	r.notify(systemd.SdNotifyReady)
}

// candidate is a configuration that is right, and all that it takes to use it.
type candidate struct {
	*config.Config
	keys  *keys
	level slog.Level
	left  unapplied
}

func (r *reloader) read(ctx context.Context) (*candidate, error) {
	cfg, err := r.load()
	if err != nil {
		return nil, err
	}
	cfg.MarkHeld(func(volume string) bool { return r.server.Volume(volume) != nil })
	if problems := cfg.CheckReload(r.holds); len(problems) > 0 {
		return nil, cfg.JoinErrors(problems)
	}
	next := &candidate{Config: cfg}
	if next.keys, err = loadKeys(cfg, r.cfg.Load().Cluster); err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.Source(), err)
	}
	if next.level, err = config.ParseLogLevel(cfg.LogLevel); err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.Source(), err)
	}
	next.left = findUnapplied(ctx, r.cfg.Load(), cfg, ownState(r.door))
	return next, nil
}

// holds reports whether the image is one that this server has open, or would have: what
// was wrong with it at the start, or is by now, is not for a reload to refuse.
func (r *reloader) holds(image string) bool {
	st, statErr := os.Stat(image)
	for _, v := range r.cfg.Load().LocalVolumes() {
		path := v.ImagePath(r.cfg.Load().Data)
		if path == filepath.Clean(image) {
			return true
		}
		if own, err := os.Stat(path); err == nil && statErr == nil && os.SameFile(st, own) {
			return true
		}
	}
	return false
}

// apply exchanges what can change, and says what has and what has not. When it
// fails nothing has changed.
func (r *reloader) apply(ctx context.Context, next *candidate) error {
	now := *r.cfg.Load()
	changed, err := r.move(ctx, &now, next.Config) // first: an address may be in use
	if err != nil {
		return err
	}
	// A mode is the door's own. What belongs to another one must not count under
	// this one: without certificates nobody would have a name to be permitted by.
	if next.NBDTLS.Mode == now.NBDTLS.Mode {
		if err := r.nbd.SetTLS(next.keys.clients); err != nil {
			return err
		}
		changed = append(changed, r.changeClients(next)...)
		now.NBDTLS, r.keys.clients = next.NBDTLS, next.keys.clients
	}
	if next.keys.peers != nil && r.peers != nil {
		changed = append(changed, changedKeys("peer_tls", r.keys.peers, next.keys.peers)...)
		r.peers.Set(next.keys.peers)
		now.PeerTLS, r.keys.peers = next.PeerTLS, next.keys.peers
	}
	changed = append(changed, r.changeVolumes(&now, next.Config)...)
	if !reflect.DeepEqual(next.Hook, now.Hook) {
		r.hook.Set(next.Hook.Options())
		changed = append(changed, "hook")
		now.Hook = next.Hook
	}
	if next.Balance != now.Balance {
		r.keeper.Set(next.Balance == config.BalanceAuto)
		changed = append(changed, "balance")
		now.Balance = next.Balance
	}
	if next.LogLevel != now.LogLevel {
		changed = append(changed, "log_level")
		now.LogLevel = next.LogLevel
	}
	r.use(&now)
	r.level.Set(min(next.level, r.level.Level())) // so that these lines are seen whichever way it goes
	next.left.warn(r.log)
	r.log.Info("configuration reloaded", "file", next.Source(), "changed", changed)
	r.level.Set(next.level)
	return nil
}

// changeVolumes makes the volumes of tables that are new, and names them.
func (r *reloader) changeVolumes(now, next *config.Config) (changed []string) {
	o := next.ServerOptions(nil, r.log)
	ctx, cancel := context.WithTimeout(context.Background(), volumeStatusWait)
	defer cancel()
	added, problems := r.server.UseTables(ctx, o.Volumes, o.Unlisted)
	for _, err := range problems {
		r.log.Warn("a volume of the configuration cannot be added", "err", err)
	}
	now.Volumes, now.Held = slices.Clone(now.Volumes), next.Held
	for _, v := range next.Volumes {
		if indexOf(now.Volumes, v.Name) < 0 {
			now.Volumes = append(now.Volumes, v)
		}
	}
	for _, name := range added {
		changed = append(changed, "volume."+name)
	}
	return changed
}

// changeClients sets the permissions, sends those away who lost theirs, and names
// what is new towards clients.
func (r *reloader) changeClients(next *candidate) (changed []string) {
	changed = changedKeys("nbd_tls", r.keys.clients, next.keys.clients)
	rules := newPermissions(next.NBDTLS.Clients)
	if reflect.DeepEqual(rules, newPermissions(r.cfg.Load().NBDTLS.Clients)) {
		return changed
	}
	for _, v := range r.admission.change(rules) {
		r.log.Warn("client lost its permission; its connection is closed", "name", v.client.TLSName, "addr", v.client.Addr,
			"volume", v.volume, "writes", v.writes)
		v.client.Abort(errRevoked)
	}
	return append(changed, "nbd_tls.client")
}

// changedKeys names what differs between two configurations of one door.
func changedKeys(table string, was, is *tls.Config) (changed []string) {
	if is == nil {
		return nil
	}
	if !sameCertificate(was, is) {
		changed = append(changed, table+".cert")
	}
	if !sameAuthorities(was, is) {
		changed = append(changed, table+".ca")
	}
	return changed
}

// sameCertificate and sameAuthorities compare what two configurations of nbdTLS,
// or two of peerTLS, hold: files are written anew under their old names.
func sameCertificate(a, b *tls.Config) bool {
	return slices.EqualFunc(a.Certificates[0].Certificate, b.Certificates[0].Certificate, bytes.Equal)
}

func sameAuthorities(a, b *tls.Config) bool {
	return a.ClientAuth == b.ClientAuth && a.ClientCAs.Equal(b.ClientCAs) && a.RootCAs.Equal(b.RootCAs)
}

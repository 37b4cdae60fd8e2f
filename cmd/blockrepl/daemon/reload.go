package daemon

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/front/clusterops"
	"github.com/blockrepl/blockrepl/blockrepl/report/hook"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	systemd "github.com/coreos/go-systemd/v22/daemon"
)

// Comes from: SIGHUP. Does: rereads and validates the whole configuration, then applies the settings that can
// change at run time. Goes to: listeners, TLS, permissions and the log; reload_diff.go reports the rest.

// reloader holds the active configuration and replaces it on SIGHUP.
//
// One goroutine, launched by start, runs reloads sequentially. It changes nothing after its context is
// cancelled.
type reloader struct {
	load   func() (*config.Config, error) // reads and validates the configuration from the same file, flags and environment as at startup
	notify func(state string)             // notifies systemd
	log    *slog.Logger
	level  *slog.LevelVar

	admission *admission
	limited   bool // this is a limited door, which must not add the configured servers as peers
	keys      *keyring
	// The fields from server to serve must be set before start is called.
	server *server.Server
	api    *admin.API
	hook   *hook.Runner
	open   *listeners
	serve  func(listener) // starts accepting on a new listener

	invited invitations
	// The active configuration, with the initial values of settings that need a restart; only reloads write it.
	cfg  atomic.Pointer[config.Config]
	done chan struct{} // closed when the goroutine has ended
}

// newReloader returns a reloader with cfg active.
func newReloader(cfg *config.Config, log *slog.Logger, level *slog.LevelVar, load func() (*config.Config, error), notify func(string)) (*reloader, error) {
	k, err := loadKeys(cfg)
	if err != nil {
		return nil, err
	}
	a := newAdmission(newPermissions(cfg.NBDTLS.Clients))
	r := &reloader{
		load: load, notify: notify, log: log, level: level, keys: newKeyring(cfg, k, a, log), done: make(chan struct{}),
		admission: a,
	}
	r.cfg.Store(cfg)
	return r, nil
}

// start reloads on each signal until ctx is cancelled. hups buffers one signal that arrives during a reload.
func (r *reloader) start(ctx context.Context, hups <-chan os.Signal) {
	go func() { // ends with ctx; the method wait waits for this goroutine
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

// reloadStopWait bounds how long shutdown waits for a reload that is blocked reading a file, as on a dead
// network mount.
const reloadStopWait = 500 * time.Millisecond

// wait waits up to reloadStopWait for the goroutine to exit. Cancel its context first.
func (r *reloader) wait() {
	select {
	case <-r.done:
	case <-time.After(reloadStopWait):
		r.log.Warn("a reload was still reading its files, and is abandoned")
	}
}

// reload reads and validates the configuration and its key files, and only then applies it, so that an error changes
// nothing.
func (r *reloader) reload(ctx context.Context) {
	r.notify(systemd.SdNotifyReloading + "\n" + systemd.SdNotifyMonotonicUsec())
	next, err := r.read(ctx)
	if ctx.Err() != nil {
		return // shutting down; systemd was already notified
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
		r.record(client.OutcomeRefused, nil)
	}
	r.notify(systemd.SdNotifyReady)
}

// record adds a reload to the audit trail. The entry names the keys that have changed, but neither their values nor an
// error, which may quote a line of the file.
func (r *reloader) record(outcome client.Outcome, changed []string) {
	e := client.AuditEntry{Actor: client.Actor{Kind: "signal", Name: "SIGHUP"}, Command: "reload", Outcome: outcome, Code: outcome.Code()}
	if len(changed) > 0 {
		e.Args = map[string]string{"changed": audit.Name(strings.Join(changed, ","))}
	}
	r.server.Audit().Record(&audit.Entry{AuditEntry: e})
}

// candidate is a validated configuration, ready to apply.
type candidate struct {
	*config.Config
	keys    keys
	left    unapplied
	archive *uploader.Options // nil without a table [archive]
}

func (r *reloader) read(ctx context.Context) (*candidate, error) {
	cfg, err := r.load()
	if err != nil {
		return nil, err
	}
	cfg.MarkMemberships(func(volume string) bool { return r.server.Volume(volume) != nil })
	if problems := cfg.CheckReload(r.usesImage); len(problems) > 0 {
		return nil, cfg.JoinErrors(problems)
	}
	next := &candidate{Config: cfg}
	if next.keys, err = loadKeys(cfg); err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.Source(), err)
	}
	if next.archive, err = r.readArchive(ctx, cfg); err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.Source(), err)
	}
	next.left = findUnapplied(ctx, r.cfg.Load(), cfg, ownState(r.api))
	return next, nil
}

// usesImage reports whether image belongs to a volume of the active configuration. Problems with such an image
// must not block a reload.
func (r *reloader) usesImage(image string) bool {
	cfg := r.cfg.Load()
	volumes := cfg.LocalVolumes()
	if slices.ContainsFunc(volumes, func(v config.Volume) bool { return v.ImagePath(cfg.Data) == filepath.Clean(image) }) {
		return true
	}
	if config.ImageHangs(image) {
		return false
	}
	st, statErr := os.Stat(image)
	for _, v := range volumes {
		if config.ImageHangs(v.Image) {
			continue
		}
		path := v.ImagePath(cfg.Data)
		if _, onDisk := disks.Linked(path); onDisk {
			continue // do not stat an image on a separate disk, which may hang
		}
		if own, err := os.Stat(path); err == nil && statErr == nil && os.SameFile(st, own) {
			return true
		}
	}
	return false
}

// apply activates the settings that can change, and logs which did and which did not. On error nothing has
// changed.
func (r *reloader) apply(ctx context.Context, next *candidate) error {
	now := *r.cfg.Load()
	changed, err := r.move(ctx, &now, next.Config) // open the new addresses first, because that step can still fail: an address may be in use
	if err != nil {
		return err
	}
	// The TLS mode is fixed at startup, and settings written for another mode must not apply: without
	// certificates, no client would match a permission.
	if next.NBDTLS.Mode == now.NBDTLS.Mode {
		changed = append(changed, r.keys.configure(keys{clients: next.keys.clients})...)
		changed = append(changed, r.changeClients(next)...)
		now.NBDTLS = next.NBDTLS
	}
	if next.keys.peers != nil && r.keys.links != nil {
		changed = append(changed, r.keys.configure(keys{peers: next.keys.peers})...)
		now.PeerTLS = next.PeerTLS
	}
	if !reflect.DeepEqual(next.Disks, now.Disks) { // apply the disks before the volumes, which may need a new disk
		if err := r.server.UseDisks(next.DiskConfigs()); err != nil {
			r.log.Error("the disks stay as they were, because the reloaded [[disk]] tables cannot be used", "err", err)
		} else {
			changed = append(changed, "disk")
			r.warnOfJournals(next.Config)
			now.Disks = next.Disks
		}
	}
	changed = append(changed, r.changeVolumes(&now, next.Config)...)
	if !reflect.DeepEqual(next.Hook, now.Hook) {
		r.hook.Set(next.Hook.Options())
		changed = append(changed, "hook")
		now.Hook = next.Hook
	}
	if !reflect.DeepEqual(next.Fleet(), now.Fleet()) {
		r.server.Healer().Configure(next.Fleet())
		changed = append(changed, "placement")
		now.Place = next.Place
		now.Tags = next.Tags
		now.MovesPerServer = next.MovesPerServer
		now.MovesPerCluster = next.MovesPerCluster
		now.Overcommit = next.Overcommit
	}
	if next.archive != r.server.ArchiveSetting().Table() {
		changed = append(changed, "archive")
	}
	r.server.ArchiveSetting().UseTable(next.archive)
	now.Archive = next.Archive
	if next.Balance != now.Balance {
		clusterops.Balancer(r.api.Host()).Set(next.Balance == config.BalanceAuto)
		changed = append(changed, "balance")
		now.Balance = next.Balance
	}
	if r.limited && next.Certificates != now.Certificates { // only a limited door uses this key itself
		changed = append(changed, "certificates")
		now.Certificates = next.Certificates
	}
	if !slices.Equal(next.MetricsFrom, now.MetricsFrom) {
		changed = append(changed, "metrics_from")
		now.MetricsFrom = next.MetricsFrom
	}
	if next.LogLevel != now.LogLevel {
		changed = append(changed, "log_level")
		now.LogLevel = next.LogLevel
	}
	r.cfg.Store(&now)
	r.level.Set(min(next.Level(), r.level.Level())) // log the result at the more verbose of the two levels
	next.left.warn(r.log)
	r.log.Info("configuration reloaded", "file", next.Source(), "changed", changed)
	r.level.Set(next.Level())
	r.record(client.OutcomeDone, changed)
	return nil
}

// changeVolumes creates the volumes of the new [[volume]] sections in next, and returns their configuration keys, such
// as "volume.db".
func (r *reloader) changeVolumes(now, next *config.Config) (changed []string) {
	o := next.ServerOptions(nil, r.log)
	ctx, cancel := context.WithTimeout(context.Background(), volumeStatusWait)
	defer cancel()
	added, problems := r.server.UseSections(ctx, o.Volumes, o.Unlisted)
	for _, err := range problems {
		r.log.Warn("a volume of the configuration cannot be added", "err", err)
	}
	warnOfTypos(r.log, next)
	now.Volumes = slices.Clone(now.Volumes)
	now.MemberOf = next.MemberOf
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

// changeClients applies the new permissions, disconnects clients that lost theirs, and returns the nbd_tls
// keys that changed.
func (r *reloader) changeClients(next *candidate) (changed []string) {
	rules := newPermissions(next.NBDTLS.Clients)
	if reflect.DeepEqual(rules, newPermissions(r.cfg.Load().NBDTLS.Clients)) {
		return nil
	}
	closeSessions(r.log, r.admission.change(rules))
	return []string{"nbd_tls.client"}
}

func warnOfTypos(log *slog.Logger, cfg *config.Config) {
	for _, slip := range cfg.Slips() {
		log.Warn("an option may be mistyped", "warning", slip)
	}
}

// warnOfJournals names the disks whose journal is open in another place than cfg says.
func (r *reloader) warnOfJournals(cfg *config.Config) {
	for _, d := range cfg.DiskConfigs() {
		want := cmp.Or(d.Journal, datadir.OwnJournalDir(cfg.Data, cfg.Journal), d.Path)
		if st := r.server.Host().Stores.OnDisk(d.Name); st != nil && st.SnapshotHome == d.Path && st.LogHome != want {
			r.log.Warn("the journal of a disk moves only when the server restarts", "disk", d.Name, "from", st.LogHome, "to", want)
		}
	}
}

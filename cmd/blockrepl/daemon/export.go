package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/browse"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/limited"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: an NBD client's negotiation. Does: parses the export name, and resolves identity, permission and
// the volume's place in the cluster. Goes to: package door, or straight to member.go.

const (
	// linksWait is how long after its start a server retries the search for a volume that it cannot find, because its
	// links to the other servers may not be up yet.
	linksWait = 3 * time.Second
	linksPoll = 50 * time.Millisecond
)

// exports shows the cluster's volumes to NBD clients.
type exports struct {
	*backend
	reach
	outside   *limited.Cluster // set only on a limited door (a proxy for some volumes), where reach holds the same value
	door      *door.Door
	tenants   *tenants // nil for a server without unix sockets of its own; see Embed
	expected  expectations
	queues    queueSets
	conns     fair.Pool // the open exports
	connsMax  int
	described described
	started   time.Time
	keys      *keyring // the server's TLS keys; may be nil
}

// reach opens tunnels to the other servers, and lists the volumes of the whole cluster.
type reach interface {
	door.Peers
	ClusterExports(ctx context.Context) []string
}

var _ nbd.Exports = (*exports)(nil)

func newExports(server *server.Server, a *admission, active func() *config.Config, log *slog.Logger) *exports {
	cfg := active()
	e := &exports{backend: &backend{server: server, admission: a, config: active, about: "cluster " + cfg.Cluster + ", server " + cfg.ID}, reach: server, started: time.Now()}
	a.projects = func() *directory.Metadata { return server.Directory().Metadata() } // the server has no directory until it starts
	a.idOf = e.idOf
	e.connsMax = cfg.Limits.Capacity().Connections
	e.backups = browse.New(server, log)
	e.queues.now = clock.New().Now
	e.queues.sets = map[queueKey]*queueSet{}
	e.door = door.New(door.Config{Self: server.ID(), Backend: e.backend, Peers: e, Logger: log,
		PeerTimeout: time.Duration(cfg.PeerTimeout), IOTimeout: time.Duration(cfg.IOTimeout), TunnelsMax: cfg.Limits.Capacity().Tunnels,
		Locate: func(ctx context.Context, id record.VolumeID) (door.Layout, error) { return e.locate(ctx, "", id) },
		Gone:   e.gone, TeamOf: e.teamOf})
	return e
}

// gone reports whether a volume has ceased to exist.
func (e *exports) gone(ctx context.Context, name string, id record.VolumeID) bool {
	if e.outside != nil {
		return e.outside.Gone(ctx, name, id)
	}
	return e.server.Lifecycle().Presence(ctx, name, id).Gone
}

// List returns the volumes that the client may open.
func (e *exports) List(ctx context.Context, c *nbd.Client) ([]string, error) {
	if err := e.admit(ctx, c); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(e.ClusterExports(ctx), func(name string) bool { return !e.shows(ctx, c, name) }), nil
}

// shows reports whether the client may open the volume of that name.
func (e *exports) shows(ctx context.Context, c *nbd.Client, name string) bool {
	r := &door.Request{Export: client.ExportName{Volume: name}, TLSName: c.TLSName}
	limitToProjects(r, c)
	if e.outside != nil && len(r.Projects) > 0 { // only the volume's members know its project
		_, err := e.Describe(ctx, c, name)
		return err == nil
	}
	_, ok := e.admission.mayOpen(r)
	return ok
}

// admit refuses a client whose certificate is revoked, and has the cluster list any other certificate.
func (e *exports) admit(ctx context.Context, c *nbd.Client) error {
	switch err := e.server.Trust().Admit(ctx, c.TLSCert); {
	case errors.Is(err, trust.ErrUninformed): // unlike after ErrNotPermitted, clients try again
		return fmt.Errorf("%w: %w", nbd.ErrHang, err)
	case err != nil:
		return fmt.Errorf("%w: %w", nbd.ErrNotPermitted, err)
	}
	if e.outside != nil {
		e.outside.NoteUse(c.TLSCert)
	} else {
		e.server.Trust().NoteUse(c.TLSCert, c.Addr)
	}
	return nil
}

// Describe returns the same information as Open without opening the export.
func (e *exports) Describe(ctx context.Context, c *nbd.Client, name string) (nbd.Info, error) {
	if asksForBackup(name) {
		return e.describeBackup(ctx, c, name)
	}
	t, err := e.resolve(ctx, c, name, true)
	if err != nil {
		return nbd.Info{}, err
	}
	a, err := e.query(ctx, t, door.AskInfo)
	if err != nil || !t.Export.Servers {
		return t.offer(a.Info), err
	}
	addrs, namesake := e.door.Addresses(ctx, &t.Request, t.layout)
	addrs = slices.DeleteFunc(addrs, func(a client.Addr) bool { return a.Local() && !onThisHost(c.Addr) })
	text, err := json.Marshal(client.Directory{ID: t.ID.String(), Servers: addrs, Namesake: namesake})
	a.Info.Description = string(text)
	return a.Info, err
}

func (e *exports) query(ctx context.Context, t *target, q door.Question) (door.Answer, error) {
	if t.here {
		return e.Query(ctx, &t.Request, q)
	}
	return e.door.Query(ctx, &t.Request, t.layout, q)
}

// Open connects an NBD client to an export. If this server's own copy serves the client, Open waits until the volume
// has been created.
func (e *exports) Open(ctx context.Context, c *nbd.Client, name string) (_ nbd.Disk, info nbd.Info, err error) {
	if asksForBackup(name) {
		return e.openBackup(ctx, c, name)
	}
	t, err := e.resolveVisit(ctx, c, name)
	defer func() {
		if err != nil && t.tenant != nil {
			e.tenants.drop(t.tenant, c, false)
		}
	}()
	if err != nil {
		return nil, info, err
	}
	if err := e.checkFixed(ctx, c, t); err != nil {
		return nil, info, err
	}
	d, info, err := e.connectOrRead(ctx, t, c)
	if err != nil {
		return nil, info, err
	}
	if err := e.register(ctx, c, &session{Request: &t.Request, writes: !info.ReadOnly && !t.Export.ReadOnly, sizeBytes: info.Size, team: door.TeamOf(d)}); err != nil {
		return nil, info, errors.Join(err, d.Close())
	}
	if t.tenant != nil {
		if err := e.tenants.serve(t.tenant, info); err != nil {
			return nil, info, errors.Join(err, d.Close())
		}
	}
	if want := &t.Export; want.Queues > 1 {
		d = e.queues.join(queueKey{want.Volume, t.Identity, want.Token}, want.Queues, d)
	}
	if t.Stays && t.tenant == nil && !info.ReadOnly { // without a process, a second connection looks like another QEMU
		info.MultiConn = false
	}
	return d, t.offer(info), nil
}

// mustWrite reports whether the client is refused, and not offered the volume read-only. The target of a migration
// accepts a read-only disk in silence, and fails only when its source has ended. Unlike QEMU, nbdinfo asks for the
// export's name.
func (t *target) mustWrite(c *nbd.Client) bool {
	return t.Resends && t.Stays && !t.Export.ReadOnly && !c.AsksName()
}

// refuseReadOnly returns the refusal of a client that must write, and may not.
func (e *exports) refuseReadOnly(ctx context.Context, t *target) error {
	a, _ := e.query(ctx, t, door.AskWhyReadOnly) // the client is refused even if no member gives the reason
	why := cmp.Or(a.WhyReadOnly, fmt.Sprintf("it is in use; see `%v`", finding.Run("volume show", t.Export.Volume)))
	return fmt.Errorf("%w: this client may not write to volume %s: %s. To only read, add the export option readonly", nbd.ErrNotPermitted, t.Export.Volume, why)
}

// connect opens the volume, through the door unless the client needs none.
func (e *exports) connect(ctx context.Context, v visit, c *nbd.Client) (volumeDisk, nbd.Info, error) {
	if v.failsOver() && !v.needsDoorToFence() {
		return e.openDirect(ctx, &v.Request, c)
	}
	d, info, err := e.openDoor(ctx, v, c)
	if errors.Is(err, door.ErrReadOnly) {
		err = e.refuseReadOnly(ctx, v.target)
	}
	return d, info, err
}

// offer returns what the client is told of the export. A writer with the option "reconnects" is asked to use only one
// connection, because each of its connections fences the older ones. So is the reader of a moment that moves with time.
func (t *target) offer(info nbd.Info) nbd.Info {
	if t.Export.Reconnects && !info.ReadOnly || isMovingMoment(t.Export.At) {
		info.MultiConn = false
	}
	return info
}

// register tracks an open export until ctx ends, so that its connection is closed if the client loses its permission or
// its certificate is revoked.
func (e *exports) register(ctx context.Context, c *nbd.Client, s *session) error {
	release, err := e.conns.Take(fair.Limit{Max: e.connsMax, What: "NBD connections of this server"}, cmp.Or(s.team, e.teamOf(s.Request)))
	if err != nil {
		return fmt.Errorf("%w: %w", nbd.ErrHang, err) // so that the client tries again, or at another server
	}
	context.AfterFunc(ctx, release)
	s.client = c
	if c.TLS && e.keys != nil {
		s.keysAtConnect = e.keys.now().clients
	}
	if err := e.admission.enter(ctx, s); err != nil {
		return err
	}
	context.AfterFunc(ctx, e.server.Trust().Track(c.TLSCert, c.Abort))
	return nil
}

func (e *exports) openDoor(ctx context.Context, t visit, c *nbd.Client) (*door.Disk, nbd.Info, error) {
	if t.ID.IsZero() { // the door needs the volume's id, so open the volume once, which waits for its creation
		first, _, err := e.open(ctx, &t.Request, c)
		if err != nil {
			return nil, nbd.Info{}, err
		}
		first.Leave()
		first.Close()
		t.layout.ID = first.volume.UUID()
	}
	return e.door.Open(ctx, t.Request, c, door.Options{Layout: t.layout, Here: t.here, Patient: onThisHost(c.Addr) && !t.failsOver(), Greeted: c.Since,
		Origin: e.originOf(c, t.Request, t.tenant), MustWrite: t.mustWrite(c) && !t.OnlyRead})
}

// failsOver reports whether the client goes to another server by itself if this server's copy fails, as its token shows.
// A client that reconnects only comes back to the same address.
func (t *target) failsOver() bool {
	return t.here && t.Export.Token != 0 && t.Export.At == "" && !t.Reconnects()
}

// needsDoorToFence reports whether a client with a token needs a door to fence its delayed writes, because it may
// reconnect with the same token. A takeover fences by itself, except for a QEMU that reconnects to the same server.
func (t *target) needsDoorToFence() bool {
	n := &t.Export
	return !n.ReadOnly && !n.Stale && !n.Begin && n.Since == 0 && n.Queues == 0 && (!n.Takeover || t.Resends)
}

// onThisHost reports whether an nbd.Client's Addr is a unix socket or loopback.
func onThisHost(addr string) bool {
	ip, _ := netip.ParseAddr(addr) // the zero value is not loopback
	return ip.IsLoopback() || strings.HasPrefix(addr, "unix")
}

// target is a resolved export name.
type target struct {
	door.Request
	layout door.Layout
	here   bool   // this server's own copy serves the export
	holder string // the client that holds the volume for writing; set only if this server has a copy
}

// resolve parses the export name, checks the client's permission, and finds the volume. A forbidden volume is reported
// as unknown. If describe is set, resolve does not wait for the cluster to confirm which volume has the name, unless
// the client asks for the volume's servers and id.
func (e *exports) resolve(ctx context.Context, c *nbd.Client, name string, describe bool) (*target, error) {
	if err := e.admit(ctx, c); err != nil {
		return nil, err
	}
	want, err := parseExportName(name)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, err)
	}
	if want.Volume == "" {
		all := e.server.Exports()
		if len(all) == 0 {
			all = e.ClusterExports(ctx)
		}
		if e.admission.hasProjects(c) {
			all = slices.DeleteFunc(e.ClusterExports(ctx), func(name string) bool { return !e.shows(ctx, c, name) })
		}
		if len(all) != 1 {
			return nil, fmt.Errorf("%w: an empty name means the only volume, but there are %d", nbd.ErrUnknownExport, len(all))
		}
		want.Volume = all[0]
	}
	t := &target{Request: door.Request{Export: client.ExportName(want), Addr: c.Addr, TLS: c.TLS, TLSName: c.TLSName,
		Identity: want.identity(c.TLSName, c.Addr), Unnamed: c.TLSName == "" && want.Client == ""}}
	limitToProjects(&t.Request, c)
	writes, ok := e.admission.mayOpen(&t.Request)
	if !ok {
		return nil, fmt.Errorf("%w: %q", nbd.ErrUnknownExport, want.Volume)
	}
	t.Export.ReadOnly = want.ReadOnly || !writes
	if err := e.place(ctx, t, want.Stale || describe && !want.Servers); err != nil {
		return nil, err
	}
	t.ID = t.layout.ID
	if _, ok := e.admission.mayOpen(&t.Request); !ok { // the name may be a former name of a volume that has left the project
		return nil, fmt.Errorf("%w: %q", nbd.ErrUnknownExport, want.Volume)
	}
	if want.ID != "" && want.ID != t.ID.String() {
		return nil, fmt.Errorf("%w: %q has another id than %s", nbd.ErrUnknownExport, want.Volume, want.ID)
	}
	// Append this server's id to the identity of an unnamed local client, because every host has a loopback address and
	// a uid 0. The exception is a client that has held the volume since before the upgrade to 0.2.0, which keeps its
	// identity.
	if t.Unnamed && onThisHost(c.Addr) && !ownAddr(e.config()).Local() && t.holder != t.Identity {
		t.Identity += "@" + e.server.ID().String()
	}
	return t, nil
}

// identify returns the id of the volume that an export name refers to, or zero if the volume has not been created yet.
func (e *exports) identify(ctx context.Context, want *client.ExportName, stale bool) (id record.VolumeID, err error) {
	if e.outside != nil {
		return id, nil // a limited door leaves that to the server that it asks for the volume
	}
	_ = id.UnmarshalText([]byte(want.ID)) // id stays zero if the export name has no id
	for {
		found, err := e.server.Lifecycle().Resolve(ctx, want.Volume, id, stale)
		switch {
		case fault.Is[*lifecycle.ConflictError](err):
			return found, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, err)
		case errors.Is(err, lifecycle.ErrUnconfirmed):
			return found, fmt.Errorf("%w: %w", nbd.ErrHang, err)
		case !errors.Is(err, lifecycle.ErrNotFound):
			return found, err
		case len(e.config().Servers) <= 1 || time.Since(e.started) >= linksWait || !clock.Sleep(ctx, linksPoll):
			return found, fmt.Errorf("%w: %q", nbd.ErrUnknownExport, want.Volume)
		}
	}
}

// place identifies the volume, and records in t whether this server's copy or another server serves the client. A local
// copy that cannot serve now is used only if no other member can be reached. If stale is set, the cluster need not
// confirm which volume has the name.
func (e *exports) place(ctx context.Context, t *target, stale bool) (err error) {
	if t.ID, err = e.identify(ctx, &t.Export, stale); err != nil {
		return err
	}
	v := e.server.Volume(t.Export.Volume)
	t.layout.ID = t.ID
	if !t.ID.IsZero() {
		v = e.server.VolumeByID(t.ID)
	}
	t.here = v != nil && v.State().HasCopy && !e.server.Lifecycle().IsStale(v)
	if t.here {
		usable := v.State().Serves && (t.Export.Stale || !v.State().ExcludedForDisk && e.ready(ctx, v))
		status, err := v.StatusSoon(ctx)
		t.layout = layoutOf(&status)
		t.holder = status.Holder
		t.layout.ID = cmp.Or(v.UUID(), t.ID)
		if usable && (t.Export.Stale || err == nil && status.Resync == nil) {
			return nil
		}
	}
	layout, err := e.locateElsewhere(ctx, t.Export.Volume, t.layout.ID)
	for err != nil && !t.here && len(e.config().Servers) > 1 && time.Since(e.started) < linksWait && clock.Sleep(ctx, linksPoll) {
		layout, err = e.locateElsewhere(ctx, t.Export.Volume, t.layout.ID)
	}
	if err == nil {
		t.layout = layout
		t.here = false
	} else if !t.here {
		return err
	}
	return nil
}

// ready reports whether v is ready for clients. It waits up to the peer timeout, because the copy may still be
// starting.
func (e *exports) ready(ctx context.Context, v *volume.Volume) bool {
	select {
	case <-v.Ready():
		return true
	case <-ctx.Done():
	case <-time.After(time.Duration(e.config().PeerTimeout)):
	}
	return false
}

// locateElsewhere returns a volume's other members, at least one of which accepts a tunnel.
func (e *exports) locateElsewhere(ctx context.Context, name string, id record.VolumeID) (door.Layout, error) {
	l, err := e.locate(ctx, name, id)
	if err != nil {
		return l, err
	}
	l.Copies = slices.DeleteFunc(l.Copies, func(id record.ServerID) bool { return id == e.server.ID() })
	why := "the volume has not been created yet"
	for _, id := range l.Copies {
		if err := e.CheckTunnel(id); err != nil {
			why = fmt.Sprintf("server %s: %v", id, err)
		} else if !l.ID.IsZero() {
			return l, nil
		}
	}
	return l, fmt.Errorf("%w: this server has no copy of %q, and reaches none (%s)", nbd.ErrUnknownExport, name, why)
}

// locate asks the cluster which servers hold a volume. The result's Copies include witnesses, which hold no data; that
// is harmless, because they refuse a client at once.
func (e *exports) locate(ctx context.Context, name string, id record.VolumeID) (door.Layout, error) {
	if e.outside != nil {
		return e.outside.Locate(ctx, name, id)
	}
	at, err := e.server.Lifecycle().Locate(ctx, name, id)
	if errors.Is(err, lifecycle.ErrNotFound) {
		err = fmt.Errorf("%w: %q", nbd.ErrUnknownExport, name)
	}
	return layoutAt(&at), err
}

func layoutAt(at *lifecycle.Location) door.Layout {
	return door.Layout{ID: at.ID, Master: at.Master, Copies: slices.Clone(at.Members), Current: at.Usable}
}

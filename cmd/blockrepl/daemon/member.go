package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/browse"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/throttle"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a client of this server or of another server's door. Does: applies this server's permissions, and
// connects the client to the local copy. Goes to: disk.go and export_snapshot.go.

// backend connects clients to the copies of volumes that this server holds.
type backend struct {
	server    *server.Server
	admission *admission
	backups   *browse.Library
	config    func() *config.Config // returns the active configuration
	about     string                // names this server in the descriptions of exports, as in "cluster lab, server a"
}

var _ door.Backend = (*backend)(nil)

// find returns the requested volume and the client's access to it. A door's client must satisfy the same rules
// as a direct one, so that a lax door cannot expose the volumes of strict members.
func (m *backend) find(r *door.Request) (*volume.Volume, volume.ClientInfo, error) {
	writes, ok := m.admission.mayOpen(r)
	return m.findWith(r, writes, ok)
}

// findWith is like find, for a client whose permissions are given. It still holds the client to its projects.
func (m *backend) findWith(r *door.Request, writes, ok bool) (*volume.Volume, volume.ClientInfo, error) {
	want := &r.Export
	if r.Import {
		writes = true
		ok = true
	}
	info := volume.ClientInfo{Addr: r.Addr, Export: want.Volume, Identity: r.Identity, Unnamed: r.Unnamed, Token: want.Token,
		ReadOnly: want.ReadOnly || !writes, StaleOK: want.Stale, Door: r.Via, Route: r.Route, Resumed: r.Resume != nil, Reconnects: r.Reconnects(),
		Resends: r.Resends || want.Reconnects, Stays: r.Stays, Continues: !r.Handshake.IsZero(),
		Begin: want.Begin, Since: record.Seq(want.Since), Takeover: want.Takeover && (r.Resume == nil || r.Resume.Gen == 0)}
	// A server of the previous release would end a successor's arrival at the holder's next attach.
	info.Successor = r.Successor && m.server.Directory().Upgraded()
	info.OnlyRead = r.OnlyRead
	info.Host = r.Addr
	if onThisHost(r.Addr) {
		info.Host = cmp.Or(r.Via, m.server.ID()).String()
	}
	if !r.Via.IsZero() {
		info.Addr += " via " + r.Via.String()
	}
	v := m.server.Volume(want.Volume)
	if !r.ID.IsZero() {
		v = m.server.VolumeByID(r.ID)
	}
	if v != nil && !r.Import { // the directory may not list the volume yet, or may have missed a rename
		ok = ok && m.admission.inProjects(r, v.Name())
	}
	switch {
	case r.Import && v != nil && !strings.HasSuffix(v.Name(), client.PartialSuffix):
		return nil, info, fmt.Errorf("%w: volume %s is no unfinished import", nbd.ErrNotPermitted, v.Name())
	case m.checkTLS(r) != nil:
		return nil, info, m.checkTLS(r)
	case !ok || v == nil || !v.State().HasCopy || m.server.Lifecycle().IsStale(v):
		return nil, info, fmt.Errorf("%w: %q", nbd.ErrUnknownExport, want.Volume)
	case info.Resumed && info.ReadOnly != want.ReadOnly:
		return nil, info, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, errRevoked)
	}
	if r.Stays && want.ID == "" && r.Handshake.IsZero() { // only a new connection can have come for another volume
		info.Inherited = writers.InheritanceOf(r.Identity, m.server.Directory().Metadata().InheritedBars(want.Volume, v.UUID()))
		info.Inherited.Unknown = info.Inherited.Unknown && !r.Watched
	}
	if err := m.guardShare(v, want, &info); err != nil {
		return nil, info, err
	}
	return v, info, nil
}

// checkTLS holds a door's client to this server's demand for TLS.
func (m *backend) checkTLS(r *door.Request) error {
	if tls := &m.config().NBDTLS; !r.Via.IsZero() && !r.Import && tls.Mode == "require" && (!r.TLS || tls.CA != "" && r.TLSName == "") {
		return fmt.Errorf("%w: server %s requires TLS of its clients, through a door (proxy) too", nbd.ErrNotPermitted, m.server.ID())
	}
	return nil
}

// guardShare keeps all writers but the gateways off a volume that has a share, because the gateway would take the volume
// back at once. A client that can only write, such as `attach`, is refused. Any other client is offered the volume
// read-only, as if another client held it. This prevents mistakes, and is no access control.
func (m *backend) guardShare(v *volume.Volume, want *client.ExportName, info *volume.ClientInfo) error {
	writes := !info.ReadOnly && !info.StaleOK && want.At == ""
	isGateway := strings.HasPrefix(want.Client, client.ShareClientPrefix)
	stopped := m.server.Shares().IsStopped(v.UUID())
	if stopped && isGateway && info.Takeover { // a late takeover must not cut a repair off
		return fmt.Errorf("%w: share %s is stopped", nbd.ErrNotPermitted, v.Name())
	}
	// The gateway's takeover has fenced a writer that returns, unless the volume is shared.
	leftToFence := info.Resumed && !m.server.Shares().ServesShared(v.UUID())
	if !writes || leftToFence || isGateway || stopped || !m.server.Shares().Has(v.UUID()) {
		return nil
	}
	if want.Takeover || want.Begin || want.Token != 0 || info.Resumed {
		return fmt.Errorf("%w: volume %s has a share, so only its gateway may write to it; use share %s, or attach read-only, or first type `%v` or `%v`",
			nbd.ErrNotPermitted, v.Name(), v.Name(), finding.Run("share stop", v.Name()), finding.Run("share remove", v.Name()))
	}
	info.ReadOnly = true
	return nil
}

// Query implements door.Backend. It does not wait until this server is current, so a lagging server may report
// the size from before a resize.
func (m *backend) Query(ctx context.Context, r *door.Request, q door.Question) (a door.Answer, err error) {
	writes, ok := m.admission.mayOpen(r)
	if q == door.AskDepart || q == door.AskRelease { // a client that has lost its permission must still be able to leave
		writes = true
		ok = m.admission.inProjects(r, r.Export.Volume)
	}
	v, info, err := m.findWith(r, writes, ok)
	switch {
	case err != nil:
	case q == door.AskAddresses:
		a.Addresses = publicAddresses(m.config())
		a.Namesake = v.Namesake(&info)
	case q == door.AskContexts:
		a.Contexts = dirtyBitmaps(ctx, v)
	case q == door.AskHurry:
		v.Throttle().Hurry(r.Route)
	case (q == door.AskArrive || q == door.AskDepart || q == door.AskRelease) && info.ReadOnly:
		err = fmt.Errorf("%w: %w", nbd.ErrNotPermitted, errRevoked)
	case q == door.AskArrive:
		err = v.Arrive(ctx, info, r.Handshake, r.View)
	case q == door.AskDepart:
		err = v.Depart(ctx, info, r.Handshake)
	case q == door.AskRelease && r.Departure != nil:
		err = v.Release(ctx, info, *r.Departure)
	case q == door.AskForget:
		v.Forget(info)
	case q == door.AskWhyReadOnly:
		a.WhyReadOnly, err = m.whyReadOnly(ctx, v, info)
	case q != door.AskInfo:
		err = fmt.Errorf("unknown question %q", q)
	case r.Export.At != "":
		a.Info, err = m.describeSnapshot(ctx, r.Export.At, v)
	case r.Process && !info.ReadOnly:
		a.Tokens, err = v.Tokens(ctx, info)
		err = clientError(err)
	default:
		var readOnly bool
		readOnly, _, err = v.Offers(ctx, info)
		a.Info = m.info(v, v.State().Size, readOnly, info.StaleOK)
		err = clientError(err)
	}
	return a, err
}

// whyReadOnly answers door.AskWhyReadOnly.
func (m *backend) whyReadOnly(ctx context.Context, v *volume.Volume, info volume.ClientInfo) (string, error) {
	if info.ReadOnly && m.server.Shares().Has(v.UUID()) {
		return fmt.Sprintf("it has a share, so only its gateway may write; first type `%v`", finding.Run("share stop", v.Name())), nil
	}
	return v.WhyReadOnly(ctx, info)
}

// Connect implements door.Backend.
func (m *backend) Connect(ctx context.Context, r *door.Request, c door.Client) (link door.Upstream, opened door.Opened, err error) {
	if r.Export.Backup {
		return m.connectBackup(ctx, r, c)
	}
	if r.Export.At != "" {
		link, opened, err = m.openSnapshot(ctx, r)
	} else {
		var d *disk
		if d, opened.Info, err = m.open(ctx, r, c); err == nil {
			link = d
			opened.Since = d.conn.Since()
			opened.Claims = d.conn.Claims()
			opened.Handshake = d.conn.Handshake()
		}
	}
	if err != nil {
		return nil, opened, err
	}
	opened.Layout, _ = link.Layout(ctx) // if the volume's loop hangs, the door keeps the layout that it has
	if !r.Via.IsZero() {                // a client of this server's own door is already registered, by exports.register
		if err := m.admission.enter(ctx, &session{Request: r, client: c, writes: !opened.Info.ReadOnly}); err != nil {
			return nil, opened, errors.Join(err, link.Close())
		}
	}
	return link, opened, nil
}

// open connects a client to the volume's present content. It waits until the volume has been created.
func (m *backend) open(ctx context.Context, r *door.Request, c door.Client) (*disk, nbd.Info, error) {
	v, info, err := m.find(r)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	info.Gone = c.Gone
	info.Abort = c.Abort
	conn, err := v.Connect(ctx, info)
	if _, old := errors.AsType[*volume.OldTokenError](err); old && info.Resumed {
		err = fmt.Errorf("%w: %v", volume.ErrSuperseded, err)
	}
	if err == nil && info.Resumed && !info.StaleOK {
		if err = conn.Resume(ctx, *r.Resume); err != nil {
			conn.Leave()
			conn.Close()
		}
	}
	if err != nil {
		return nil, nbd.Info{}, clientError(err)
	}
	d := &disk{conn: conn, volume: v, flow: flowOf(v, r), resends: r.Route != 0 && r.Via.IsZero(), dirty: dirty{volume: v}}
	about := m.info(v, conn.Size(), conn.ReadOnly(), info.StaleOK)
	if since := conn.Since(); since != 0 {
		about.Description += client.SinceText + strconv.FormatUint(uint64(since), 10)
	}
	return d, about, nil
}

// openDirect is like open, for a client that connects without a door (proxy). If the client takes the volume over
// from another client, openDirect commits that takeover, as a door otherwise would.
func (m *backend) openDirect(ctx context.Context, r *door.Request, c *nbd.Client) (*disk, nbd.Info, error) {
	d, info, err := m.open(ctx, r, c)
	if err != nil || !d.conn.Claims() {
		return d, info, err
	}
	if _, err := d.conn.Claim(ctx, new(volume.FirstTakeover(c.Since))); err != nil {
		return nil, nbd.Info{}, errors.Join(door.TakeoverError(clientError(err)), d.Close())
	}
	return d, info, nil
}

// flowOf returns the throttle.Flow through which a new connection is subject to the volume's rate limits. The flow's
// name includes the kind of export, because a backup program may have the same identity as the machine whose disk it
// reads.
func flowOf(v *volume.Volume, r *door.Request) *throttle.Flow {
	return v.Throttle().NewFlow(r.Route, fmt.Sprintf("%s past=%t stale=%t read-only=%t", r.Identity, r.Export.At != "", r.Export.Stale, r.Export.ReadOnly))
}

// currentLayout returns the volume's master and copies, as far as this server knows them.
func currentLayout(ctx context.Context, v *volume.Volume) (door.Layout, error) {
	status, err := v.StatusSoon(ctx)
	return layoutOf(&status), clientError(err)
}

func layoutOf(status *replica.Status) door.Layout {
	state := &status.Config
	l := door.Layout{ID: state.UUID, Master: state.Master(), Shared: state.Shared}
	for _, m := range state.Members {
		if m.Role != roster.Witness {
			l.Copies = append(l.Copies, m.ID)
		}
	}
	for _, s := range state.InSync {
		l.InSync = append(l.InSync, s.ID)
	}
	return l
}

// ownAddr returns the address by which the other servers reach this one.
func ownAddr(cfg *config.Config) client.Addr {
	if self := cfg.Server(cfg.ID); self != nil {
		return self.Addr
	}
	return cfg.Peers
}

// publicAddresses returns the NBD addresses that are reachable from the other servers' hosts.
func publicAddresses(cfg *config.Config) (list []client.Addr) {
	own := ownAddr(cfg)
	host, _, _ := net.SplitHostPort(string(own)) // validated with the configuration
	for _, addr := range cfg.NBD {
		if _, port, err := net.SplitHostPort(string(addr)); err == nil && !addr.Reachable() {
			addr = client.Addr(net.JoinHostPort(host, port))
		}
		if addr.Network() == "tcp" && addr.Reachable() && (own.Local() || !addr.Local()) {
			list = append(list, addr)
		}
	}
	return list
}

func (m *backend) info(v *volume.Volume, size int64, readOnly, stale bool) nbd.Info {
	return nbd.Info{
		Name:        v.Name(),
		Description: client.DescriptionPrefix + v.Name() + ", " + m.about,
		Size:        size,
		ReadOnly:    readOnly,
		// Completed writes are durable and visible on every connection to any server, so one flush covers
		// all. Only a stale=ok connection may read older data.
		MultiConn:    !stale,
		WriteThrough: true,
		// A request to write zeroes becomes a record without payload, so its speed depends only on the local image.
		FastZero: v.FastZero(),
		AsksGone: true, // the volume itself checks, once per batch of writes, that the client is still connected
	}
}

// clientError translates errors of package server into those of package nbd.
func clientError(err error) error {
	// Hang up instead of failing the request if a peer is lost, because a snapshot's blocks may be read from a peer and
	// its loss is not the client's fault.
	if fault.Is[*relay.UnreachableError](err) || fault.Is[*relay.NoReplyError](err) || errors.Is(err, volume.ErrAborted) || errors.Is(err, volume.ErrStopped) {
		return fmt.Errorf("%w: %w", nbd.ErrHang, err)
	}
	if _, barred := errors.AsType[*volume.BarredError](err); barred {
		return fmt.Errorf("%w: %w", nbd.ErrNotPermitted, err)
	}
	if old, ok := errors.AsType[*volume.OldTokenError](err); ok {
		return fmt.Errorf("%w: %w", nbd.ErrNotPermitted, oldTokenRefusal(old))
	}
	return err
}

// oldTokenRefusal formats the refusal that the server logs and sends to the client.
func oldTokenRefusal(old *volume.OldTokenError) error {
	if by := old.TakenBy; by != "" {
		if by == old.Identity {
			by = ""
		}
		return fmt.Errorf(client.OldTokenText+client.TakenText, old.Token, old.Newest, by)
	}
	return fmt.Errorf(client.OldTokenText+", with which client %q has written already", old.Token, old.Newest, old.Identity)
}

package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cert"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/limited"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a limited door on another host. Does: adapts this server to package limited. Goes to: the exports and
// the survey.

// doorShare is the part of a server's tunnels that one limited door may take, as a divisor.
const doorShare = 4

// limitedHost implements limited.Server.
type limitedHost struct{ d *process }

func (d *process) newLimitedHost() *limited.Host {
	return &limited.Host{Server: limitedHost{d}, Cluster: d.cfg.Cluster, ConnsMax: d.cfg.Limits.Capacity().Tunnels / doorShare, Logger: d.log}
}

// limitedDoors implements admin.Options.LimitedDoors.
func (d *process) limitedDoors() []client.ServerStatus {
	return d.server.Trust().AddSilentDoors(d.doors.Doors())
}

// guest implements server.Options.Guest. It runs in a goroutine of the links, which a stop waits for.
func (d *process) guest(conn net.Conn) {
	t, ok := conn.(*tls.Conn)
	if !ok || t.ConnectionState().NegotiatedProtocol != cert.DoorProtocol {
		d.remote.take(conn)
		return
	}
	select {
	case <-d.serving:
		if d.server.Host().Jobs.Go(func(ctx context.Context) { d.doors.Serve(ctx, t) }) {
			return
		}
	default: // the door asks another server
	}
	t.NetConn().Close()
}

func (h limitedHost) Admits(c *x509.Certificate) error { return h.d.server.Trust().Check(c) }

func (h limitedHost) Await(ctx context.Context, c *x509.Certificate) error {
	return h.d.server.Trust().Admit(ctx, c)
}

func (h limitedHost) Distrusted() (d limited.Distrusted) {
	t := h.d.server.Directory().Metadata()
	for _, s := range t.Servers() {
		if s.State == directory.Retired {
			d.Retired = append(d.Retired, s.ID)
		}
	}
	d.Revoked = h.d.server.Trust().RevokedForDoors()
	return d
}

func (h limitedHost) MoveDoor(id record.ServerID, addr client.Addr) bool {
	return h.d.server.Trust().MoveDoor(id, string(addr))
}

func (h limitedHost) Servers() limited.Addresses {
	s := h.d.server
	all := limited.Addresses{s.ID(): {string(ownAddr(h.d.reloads.cfg.Load()))}}
	for _, id := range s.Others() {
		all[id] = s.Host().Links.Addresses(id)
	}
	return all
}

func (h limitedHost) Names(id record.VolumeID) (names []string) {
	if v := h.d.server.VolumeByID(id); v != nil {
		names = append(names, v.Name())
	}
	if e, ok := h.d.server.Directory().Metadata().Volume(id); ok && e.Name != "" {
		names = append(names, e.Name)
	}
	return names
}

func (h limitedHost) Find(ctx context.Context, name string, id record.VolumeID) (string, door.Layout, error) {
	at, err := h.d.server.Lifecycle().Locate(ctx, name, id)
	return at.Name, layoutAt(&at), err
}

func (h limitedHost) Gone(ctx context.Context, name string, id record.VolumeID) bool {
	return h.d.exports.gone(ctx, name, id)
}

func (h limitedHost) Exports(ctx context.Context) []string { return h.d.server.ClusterExports(ctx) }

func (h limitedHost) PollStatus(ctx context.Context, detail string) client.ClusterStatus {
	return h.d.api.PollStatus(ctx, detail)
}

func (h limitedHost) Serve(ctx context.Context, conn net.Conn, from record.ServerID, restrict func(door.Backend) door.Backend) {
	h.d.exports.door.ServeFrom(ctx, restrict(h.d.exports.backend), conn, from, true)
}

// isLimited reports whether an invitation is for a limited door.
func isLimited(q *client.InviteRequest) bool {
	_, is := cert.LimitIn([]byte(q.Keys))
	return is
}

// joinLimited completes the report for a limited door, which does not become one of the cluster's servers.
func (r *reloader) joinLimited(ctx context.Context, q *client.InviteRequest, out *client.JoinReport) error {
	id, err := record.ParseServerID(q.Server)
	if err == nil {
		err = withCertificate(ctx, q, func(ctx context.Context, c *x509.Certificate) error {
			return r.server.Trust().JoinDoor(ctx, id, c, cert.DoorAddr(c), q.Force)
		})
	}
	if err != nil {
		return err
	}
	out.Server = q.Server
	out.Addr = client.Addr(q.Addr)
	out.Keys = q.Keys
	cfg := *r.cfg.Load()
	// none of the door's business; the members check permissions
	cfg.Hook = config.Hook{}
	cfg.Archive = config.Archive{}
	cfg.NBDTLS.Clients = nil
	out.Shared, err = cfg.Shared()
	return err
}

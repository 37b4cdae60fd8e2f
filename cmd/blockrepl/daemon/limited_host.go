package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/limited"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a limited door (a proxy for some volumes) on another host. Does: adapts this server to package limited.
// Goes to: the exports and the poll of the servers' status.

// doorShare limits one limited door to 1/doorShare of the tunnels that this server accepts.
const doorShare = 4

// limitedHost implements limited.Server: it gives package limited what it needs of this server to answer limited doors
// (proxies for some volumes).
type limitedHost struct{ d *process }

func (d *process) newLimitedHost() *limited.Host {
	return &limited.Host{Server: limitedHost{d}, Cluster: d.cfg.Cluster, ConnsMax: d.cfg.Limits.Capacity().Tunnels / doorShare, Logger: d.log}
}

// limitedDoors returns the status of the limited doors (proxies for some volumes) that run, and of those that do not
// answer and whose certificate expires soon or has expired. It implements admin.Options.LimitedDoors.
func (d *process) limitedDoors() []client.ServerStatus {
	return d.server.Trust().AddSilentDoors(d.doors.Doors())
}

// guest implements server.Options.Guest. It takes a connection to the peer address that is not from a peer, and passes
// it to the host of limited doors or to the remote admin listener. It must not block, because a stop waits for the
// calling goroutine.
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
	default: // this server is still starting, so the door has to ask another one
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

func (h limitedHost) NoteUse(der []byte, at record.ServerID) error {
	guard := h.d.server.Trust()
	c, err := guard.Verified(der)
	if err != nil {
		return err
	}
	if role := client.HolderOf(c).Role; role == client.HolderAdmin || role == client.HolderView {
		return errors.New("the certificate is for commands, and opens no volume")
	}
	guard.NoteUse(c, "door "+at.String())
	return nil
}

func (h limitedHost) IsCutOff() bool {
	s := h.d.server
	return directory.Majority(s.Directory().Voters(), func(id record.ServerID) bool { return id == s.ID() || s.CheckTunnel(id) == nil }) != nil
}

func (h limitedHost) ProjectOf(name string) string {
	p, _ := h.d.server.Directory().Metadata().ProjectOfName(name)
	return p.Name
}

func (h limitedHost) ProjectsOf(c *x509.Certificate) []string {
	return h.d.server.Trust().ProjectsOf(c)
}

func (h limitedHost) Projects() []directory.Project {
	return h.d.server.Directory().Metadata().Projects()
}

func (h limitedHost) TeamOf(name string) string {
	return h.d.server.Directory().Metadata().TeamOf(name)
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

func (h limitedHost) AgreedName(ctx context.Context, id record.VolumeID) string {
	ctx, cancel := context.WithTimeout(ctx, h.d.server.Host().PeerTimeout)
	defer cancel()
	dir := h.d.server.Directory()
	if dir.Refresh(ctx, []directory.Key{directory.ProjectsKey, directory.VolumeKey(id)}) != nil {
		return ""
	}
	if v, _ := dir.Metadata().Volume(id); !v.Pending {
		return v.Name
	}
	return ""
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

// checkDoorInvite is the part of checkInvite for a limited door.
func (r *reloader) checkDoorInvite(id record.ServerID, limit cert.Limit) error {
	for _, name := range limit.Projects {
		if _, ok := r.server.Directory().Metadata().Project(name); !ok {
			if few, lacking := errors.AsType[*directory.NoMajorityError](r.server.Directory().CheckMajority()); lacking {
				return fmt.Errorf("server %s cannot know whether there is a project %.80q: %s; %s", r.server.ID(), name, few.Reason(), few.Next())
			}
			return fmt.Errorf("there is no project %.80q; see `%v`", name, finding.Run("project list"))
		}
	}
	return r.server.Trust().CheckDoor(id)
}

// joinLimited records the certificate of a limited door that joins, and sets its settings in out. Such a door does not
// become one of the cluster's servers.
func (r *reloader) joinLimited(ctx context.Context, q *client.InviteRequest, out *client.JoinReport) error {
	id, err := record.ParseServerID(q.Server)
	if err == nil {
		err = withCertificate(ctx, q, func(ctx context.Context, c *x509.Certificate) error {
			return r.server.Trust().JoinDoor(ctx, id, c, cert.DoorAddr(c), q.NoMajority)
		})
	}
	if err != nil {
		return err
	}
	cfg := *r.cfg.Load()
	// Withhold these settings from the door, which does not need them: the volumes' members check the clients'
	// permissions.
	cfg.Hook = config.Hook{}
	cfg.Archive = config.Archive{}
	cfg.NBDTLS.Clients = nil
	out.Shared, err = cfg.Shared()
	return err
}

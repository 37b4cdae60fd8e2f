package server

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package directory, and packages trust and membership, which keep their entries in it. Does: gives them
// the links. Goes to: the same packages on the peers.

// Directory returns this server's copy of the cluster's directory. The server must have been started.
func (s *Server) Directory() *dirsync.Directory { return s.directory }

// openDirectory reads the directory. It needs neither volumes nor links before it is started.
func (s *Server) openDirectory() (err error) {
	o := &s.opt
	s.directory, err = dirsync.Open(dirsync.Options{
		Jobs: s.host.Jobs,
		ID:   o.ID, Door: o.Door, Host: directoryHost{s}, Data: o.DataDir, Files: o.Files, PeerTimeout: o.PeerTimeout, Rand: o.Rand, Logger: o.Logger,
		Clock:    func() time.Duration { return time.Duration(o.Clock()) },
		Unlisted: func(c directory.Claim) bool { return s.lifecycle.HasUnlisted(c) },
	})
	if err == nil {
		dirsync.Route.Serve(s.Relay, func(ctx context.Context, q *dirsync.Request) (dirsync.Reply, error) {
			return s.directory.Serve(ctx, relay.CallOf(ctx).From, q)
		})
		s.host.ArchiveRemovals(s.directory.Table)
	}
	return err
}

// directoryHost implements dirsync.Host.
type directoryHost struct{ s *Server }

func (h directoryHost) Others() []record.ServerID {
	if h.s.host.Links == nil {
		return nil
	}
	return h.s.host.Links.Others()
}

// steadyTimeouts is how long a link must last, in peer timeouts, for its server not to be in a crash loop.
const steadyTimeouts = 5

func (h directoryHost) Link(id record.ServerID) directory.Link {
	if h.s.host.Links == nil {
		return directory.Link{}
	}
	l := h.s.host.Links.To(id)
	if l == nil {
		return directory.Link{}
	}
	return directory.Link{Session: l.Session(), Plain: !l.Private(), Mute: relay.IsMute(l), Shaky: l.IsShaky(steadyTimeouts * h.s.opt.PeerTimeout)}
}

func (h directoryHost) Ask(ctx context.Context, to record.ServerID, q *dirsync.Request) (dirsync.Reply, error) {
	return dirsync.Route.Call(ctx, h.s.Relay, to, q)
}

// The calls by which a server learns a peer's time, and whether it refuses a certificate.
var (
	clockRoute   = relay.Route[relay.None, time.Time]{Path: "/peer/clock"}
	refusesRoute = relay.Route[directory.Certificate, bool]{Path: "/peer/refuses"}
)

// Trust returns the guard that decides which certificates this server accepts. The server must have been started.
func (s *Server) Trust() *trust.Guard { return s.trust }

// Clocks returns the comparison of the servers' clocks.
func (s *Server) Clocks() *trust.Clocks { return s.clocks }

// followClusterTime replaces the host's clock in the options with the cluster's time. It needs the relay, and must
// precede every other use of that clock.
func (s *Server) followClusterTime(runner *jobs.Runner) {
	o := &s.opt
	s.clocks = trust.NewClocks(trust.ClockOptions{ID: o.ID, Jobs: runner, Peers: s.trustPeers, Wall: o.Wall, Emit: s.Emit,
		Clock: func() time.Duration { return time.Duration(o.Clock()) },
		WallOf: func(ctx context.Context, id record.ServerID) (time.Time, error) {
			return clockRoute.Call(ctx, s.Relay, id, relay.None{})
		}})
	clockRoute.Serve(s.Relay, func(context.Context, relay.None) (time.Time, error) { return s.clocks.Host(), nil })
	o.Wall = s.clocks.Now
}

func (s *Server) newTrust() *trust.Guard {
	o := &s.opt
	refusesRoute.Serve(s.Relay, func(_ context.Context, c directory.Certificate) (bool, error) { return s.trust.Refuses(c), nil })
	refusedBy := func(ctx context.Context, id record.ServerID, c directory.Certificate) (bool, error) {
		return refusesRoute.Call(ctx, s.Relay, id, c)
	}
	return trust.New(trust.Options{ID: o.ID, Jobs: s.host.Jobs, Incarnation: s.host.Data.Identity.Incarnation, Directory: s.directory, Peers: s.trustPeers, Emit: s.host.Emit,
		Wall: s.clocks.Host, Clocks: s.clocks, Clock: func() time.Duration { return time.Duration(o.Clock()) }, Logger: o.Logger,
		PeerTimeout: o.PeerTimeout, RefusedBy: refusedBy})
}

// admitPeer implements relay.Config.Admit.
func (s *Server) admitPeer(ctx context.Context, l *peer.Link, path string) error {
	if path == refusesRoute.Path {
		return nil
	}
	return s.trust.Vouch(ctx, l.Peer(), l.Certificate())
}

func (s *Server) trustPeers() (list []trust.Peer) {
	for _, id := range s.host.Links.Others() {
		list = append(list, trust.Peer{ID: id, Linked: s.host.Links.To(id) != nil})
	}
	return list
}

// Membership returns this server's view of the cluster's servers. The server must have been started.
func (s *Server) Membership() *membership.Servers { return s.membership }

func (s *Server) newMembership() *membership.Servers {
	return membership.New(membership.Options{
		Host: s.host, Incarnation: s.host.Data.Identity.Incarnation, Tables: s.opt.Servers, Doors: s.opt.Doors, Directory: s.directory,
		Profile:        func() directory.Profile { return s.healer.Profile(s.opt.ID).Announcement() },
		ServersChanged: func() { s.healer.ProfilesChanged() },
		GiveWay:        s.storage.GiveWay,
	})
}

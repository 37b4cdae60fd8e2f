package server

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/destination"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/provision"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package directory, and packages trust and membership, which keep their entries in the cluster's
// directory. Does: connects those packages to the server's links. Goes to: the same packages on the peers.

// Directory returns this server's copy of the cluster's directory. The server must have been started.
func (s *Server) Directory() *dirsync.Directory { return s.directory }

// openDirectory loads this server's copy of the cluster's directory. The directory needs neither volumes nor links
// until it is started, so it can be opened before them.
func (s *Server) openDirectory() (err error) {
	o := &s.opt
	s.directory, err = dirsync.Open(dirsync.Options{
		Jobs: s.host.Jobs,
		ID:   o.ID, Door: o.Door, Host: directoryHost{s}, Data: o.DataDir, Files: s.host.Data.Own, PeerTimeout: o.PeerTimeout, Rand: o.Rand, Logger: o.Logger,
		Clock:    s.host.Monotonic,
		Unlisted: func(c directory.Claim) bool { return s.lifecycle.HasUnlisted(c) },
	})
	if err == nil {
		dirsync.Route.Serve(s.Relay, func(ctx context.Context, q *dirsync.Request) (dirsync.Reply, error) {
			return s.directory.Serve(ctx, relay.CallOf(ctx).From, q)
		})
		s.uploader.Start(s.host, s.directory.Metadata, s.directory.View, s.directory.Put)
		s.archiving = destination.New(s.host, s.directory, s.uploader, o.Archive, o.OpenArchive)
	}
	return err
}

// directoryHost gives the cluster's directory access to this server's peers and links. It implements dirsync.Host.
type directoryHost struct{ s *Server }

func (h directoryHost) Others() []record.ServerID {
	if h.s.host.Links == nil {
		return nil
	}
	return h.s.host.Links.Others()
}

func (h directoryHost) Link(id record.ServerID) directory.Link {
	if h.s.host.Links == nil {
		return directory.Link{}
	}
	l := h.s.host.Links.To(id)
	if l == nil {
		return directory.Link{}
	}
	return directory.Link{Session: l.Session(), Plain: !l.Private(), Shaky: l.IsShaky(), Wire: l.Version()}
}

func (h directoryHost) Ask(ctx context.Context, to record.ServerID, q *dirsync.Request) (dirsync.Reply, error) {
	return dirsync.Route.Call(ctx, h.s.Relay, to, q)
}

// Trust returns the guard that decides which certificates this server accepts. The server must have been started.
func (s *Server) Trust() *trust.Guard { return s.trust }

// Clocks returns the component that compares this server's clock with those of its peers, and provides the cluster's
// time.
func (s *Server) Clocks() *trust.Clocks { return s.clocks }

// followClusterTime replaces Options.Wall, the host's clock, with the cluster's time. It needs s.Relay, and must be
// called before anything else uses Options.Wall.
func (s *Server) followClusterTime(runner *jobs.Runner) {
	o := &s.opt
	s.clocks = trust.NewClocks(trust.ClockOptions{ID: o.ID, Jobs: runner, Relay: s.Relay, Wall: o.Wall, Emit: s.Emit,
		Peers: func() directory.View { return s.directory.View().Peers() }, Clock: func() time.Duration { return time.Duration(o.Clock()) }})
	o.Wall = s.clocks.Now
}

// admitPeer decides from a peer's certificate whether the peer may call the route path. It implements
// relay.Config.Admit.
func (s *Server) admitPeer(ctx context.Context, l *peer.Link, path string) error {
	return s.trust.Vouch(ctx, l.Peer(), l.Certificate(), path)
}

// Projects returns the service for the commands about projects, and for their quotas. The server must have been started.
func (s *Server) Projects() *tenancy.Service { return s.projects }

// Shares returns the service for the commands about shares. The server must have been started.
func (s *Server) Shares() *provision.Service { return s.shares }

// Membership returns this server's view of the cluster's servers. The server must have been started.
func (s *Server) Membership() *membership.Servers { return s.membership }

func (s *Server) newMembership() *membership.Servers {
	return membership.New(membership.Options{
		Host: s.host, Incarnation: s.host.Data.Identity.Incarnation, Sections: s.opt.Servers, Doors: s.opt.Doors, Directory: s.directory,
		Profile: func() directory.Profile {
			own := s.healer.Profile(s.opt.ID).Announcement()
			own.Wire = wire.Version
			return own
		},
		Withholds:      s.projects.Withholds,
		ServersChanged: func() { s.healer.ProfilesChanged() },
		GiveWay:        s.storage.GiveWay,
	})
}

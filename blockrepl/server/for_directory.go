package server

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/directory"
	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package directory. Does: gives it the links. Goes to: the directories of the peers.

// Directory returns this server's copy of the cluster's directory. The server must have been started.
func (s *Server) Directory() *directory.Directory { return s.directory }

// openDirectory reads the directory. It needs neither volumes nor links before it is started.
func (s *Server) openDirectory() (err error) {
	o := &s.opt
	s.directory, err = directory.Open(directory.Options{
		ID: o.ID, Door: o.Door, Host: directoryHost{s}, Data: o.DataDir, Files: o.Files, PeerTimeout: o.PeerTimeout, Rand: o.Rand, Logger: o.Logger,
		Clock:    func() time.Duration { return time.Duration(o.Clock()) },
		Unlisted: func(c core.Claim) bool { return s.lifecycle.HasUnlisted(c) },
	})
	if err == nil {
		relay.Route(s.Relay, directory.Route, s.directory.Serve)
	}
	return err
}

// directoryHost implements directory.Host.
type directoryHost struct{ s *Server }

func (h directoryHost) Go(f func(context.Context)) bool { return h.s.Go(f) }

func (h directoryHost) Others() []record.ServerID {
	if h.s.links == nil {
		return nil
	}
	return h.s.links.Others()
}

func (h directoryHost) Link(id record.ServerID) (link directory.Link) {
	if l := h.s.links.To(id); l != nil {
		link.Session, link.Mute = l.Session(), l.Version() < wire.DirectorySince || !l.Private()
	}
	return link
}

func (h directoryHost) Ask(ctx context.Context, to record.ServerID, q *directory.Request) (directory.Reply, error) {
	return relay.Post[directory.Reply](ctx, h.s.Relay, to, directory.Route, q)
}

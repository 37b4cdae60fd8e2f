package server

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package trust. Does: gives it the directory and the links. Goes to: whoever accepts a certificate.

// The paths under which a server tells its peers the time, and whether it refuses a certificate.
const (
	clockRoute   = "/peer/clock"
	refusesRoute = "/peer/refuses"
)

// Trust returns the guard that decides which certificates this server accepts. The server must have been started.
func (s *Server) Trust() *trust.Guard { return s.trust }

func (s *Server) newTrust() *trust.Guard {
	o := &s.opt
	relay.Route(s.Relay, clockRoute, func(context.Context, record.ServerID, *struct{}) (time.Time, error) { return o.Wall(), nil })
	wallOf := func(ctx context.Context, id record.ServerID) (time.Time, error) {
		return relay.Post[time.Time](ctx, s.Relay, id, clockRoute, struct{}{})
	}
	relay.Route(s.Relay, refusesRoute, func(_ context.Context, _ record.ServerID, c *directory.Certificate) (bool, error) {
		return s.trust.Refuses(*c), nil
	})
	refusedBy := func(ctx context.Context, id record.ServerID, c directory.Certificate) (bool, error) {
		return relay.Post[bool](ctx, s.Relay, id, refusesRoute, c)
	}
	return trust.New(trust.Options{ID: o.ID, Incarnation: s.data.Identity.Incarnation, Directory: s.directory, Peers: s.trustPeers, Emit: s.emit,
		Wall: o.Wall, WallOf: wallOf, Clock: func() time.Duration { return time.Duration(o.Clock()) }, Logger: o.Logger,
		PeerTimeout: o.PeerTimeout, RefusedBy: refusedBy})
}

// admitPeer implements relay.Config.Admit.
func (s *Server) admitPeer(ctx context.Context, l *peer.Link, path string) error {
	if path == refusesRoute {
		return nil
	}
	return s.trust.Vouch(ctx, l.Peer(), l.Certificate())
}

func (s *Server) trustPeers() (list []trust.Peer) {
	for _, id := range s.links.Others() {
		l := s.links.To(id)
		p := trust.Peer{ID: id, Linked: l != nil}
		if l != nil && l.Version() < wire.DirectorySince {
			p.Older, p.Incarnation, p.Certificate = true, l.Incarnation(), l.Certificate()
		}
		list = append(list, p)
	}
	return list
}

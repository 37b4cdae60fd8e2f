package server

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package trust. Does: gives it the directory and the links. Goes to: whoever accepts a certificate.

// clockRoute is the path under which a server tells its peers the time.
const clockRoute = "/peer/clock"

// Trust returns the guard that decides which certificates this server accepts. The server must have been started.
func (s *Server) Trust() *trust.Guard { return s.trust }

func (s *Server) newTrust() *trust.Guard {
	o := &s.opt
	relay.Route(s.Relay, clockRoute, func(context.Context, record.ServerID, *struct{}) (time.Time, error) { return o.Wall(), nil })
	wallOf := func(ctx context.Context, id record.ServerID) (time.Time, error) {
		return relay.Post[time.Time](ctx, s.Relay, id, clockRoute, struct{}{})
	}
	return trust.New(trust.Options{ID: o.ID, Incarnation: s.data.Identity.Incarnation, Directory: s.directory, Peers: s.trustPeers, Emit: s.emit,
		Wall: o.Wall, WallOf: wallOf, Clock: func() time.Duration { return time.Duration(o.Clock()) }, Logger: o.Logger})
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

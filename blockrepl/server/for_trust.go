package server

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Comes from: package trust. Does: gives it the directory and the links. Goes to: whoever accepts a certificate.

// Trust returns the guard that decides which certificates this server accepts. The server must have been started.
func (s *Server) Trust() *trust.Guard { return s.trust }

func (s *Server) newTrust() *trust.Guard {
	o := &s.opt
	return trust.New(trust.Options{ID: o.ID, Incarnation: s.data.Identity.Incarnation, Directory: s.directory, Peers: s.trustPeers, Emit: s.emit,
		Wall: o.Wall, Clock: func() time.Duration { return time.Duration(o.Clock()) }, Logger: o.Logger})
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

package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package lifecycle, which may create a volume without some of its members. Does: describes the
// peers to it. Goes to: the links.

const (
	// firstLinksWait is how long after its start a server expects the first link to a peer, unless the peer timeout
	// is shorter. linkPoll is the interval at which it looks.
	firstLinksWait = 2 * time.Second
	linkPoll       = 10 * time.Millisecond
)

// awaitFirstLinks waits for the peers of a server that has just started, so that they do not count as absent.
func (s *Server) awaitFirstLinks(ctx context.Context) {
	unseen := func(id record.ServerID) bool { return s.links.Incarnation(id).IsZero() }
	for s.opt.Clock().Sub(s.began) < min(firstLinksWait, s.opt.PeerTimeout) && slices.ContainsFunc(s.links.Others(), unseen) {
		if !clock.Sleep(ctx, linkPoll) {
			return
		}
	}
}

func (h lifecycleServer) Incarnation(id record.ServerID) record.Incarnation {
	if id == h.s.opt.ID {
		return h.s.data.Identity.Incarnation
	}
	known, _ := h.s.directory.Table().Server(id)
	return cmp.Or(h.s.links.Incarnation(id), known.Incarnation)
}

func (h lifecycleServer) NeedsAllMembers(id record.ServerID) bool {
	l := h.s.links.To(id)
	return l != nil && l.Version() < wire.FoundersSince
}

package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a request for the events of the cluster. Does: queries each peer's event log. Goes to: the
// reply, with an error for each peer that did not answer.

// Events returns the notes in this server's event log, oldest first.
func (s *Server) Events() []client.StateChange {
	if s.log == nil { // before Start
		return nil
	}
	return s.log.Notes()
}

// EventLog returns this server's events and, unless here is set, those of its peers.
func (s *Server) EventLog(ctx context.Context, q *client.EventQuery, here bool) client.EventLog {
	own := client.ServerEvents{Server: s.opt.ID.String(), Events: []client.StateChange{}}
	if s.log != nil { // nil before Start
		own.Events, own.Last = s.log.Read(q)
	}
	log := client.EventLog{Servers: []client.ServerEvents{own}}
	if here {
		return log
	}
	ctx, cancel := context.WithTimeout(ctx, s.opt.PeerTimeout)
	defer cancel()
	others := s.links.Others()
	theirs := make([]client.ServerEvents, len(others))
	var all sync.WaitGroup
	for i, id := range others {
		all.Go(func() { theirs[i] = s.eventsOf(ctx, id, q) })
	}
	all.Wait()
	log.Servers = append(log.Servers, theirs...)
	slices.SortFunc(log.Servers, func(a, b client.ServerEvents) int {
		return record.MustServerID(a.Server).Compare(record.MustServerID(b.Server))
	})
	return log
}

// eventsOf asks another server.
func (s *Server) eventsOf(ctx context.Context, id record.ServerID, q *client.EventQuery) client.ServerEvents {
	there, err := relay.Get[client.EventLog](ctx, s.Relay, id, "/v1/events/log?here&"+q.Values().Encode())
	if _, old := errors.AsType[*relay.UnsupportedError](err); old {
		err = fmt.Errorf("server %s keeps no events: upgrade it", id)
	}
	if err == nil && len(there.Servers) != 1 {
		err = errors.New("the answer is not what this version expects")
	}
	if err != nil {
		return client.ServerEvents{Server: id.String(), Error: err.Error(), Events: []client.StateChange{}}
	}
	return there.Servers[0]
}

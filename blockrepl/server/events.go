package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volumes, startup, shutdown and commands. Does: adds their events to this server's event log
// (package events), and reads it together with those of the peers. Goes to: package admin.

// Emit adds an event of the program's own to the log of a running server.
func (s *Server) Emit(e client.StateChange) { s.host.Emit(e) }

func (s *Server) emitStart() {
	e := client.StateChange{Kind: client.EventStarted, Text: "the server started", Args: map[string]string{"version": s.opt.Version}}
	if !s.host.Events.Stopped() {
		e.Warn, e.Text = true, "the server started; before, it had not stopped gracefully"
	}
	s.host.Emit(e)
}

// emitLifecycle emits the removal, restoration or renaming of a volume. heard is set if a peer reported it.
func (s *Server) emitLifecycle(was, e *datadir.Entry, heard bool) {
	kind, text := client.EventRestored, "the volume was restored"
	var args map[string]string
	switch {
	case e.IsRemoved():
		kind, text = client.EventRemoved, "the volume was removed"
	case !was.IsRemoved():
		kind, text, args = client.EventRenamed, was.Name+" is called "+e.Name+" now", map[string]string{"from": was.Name, "to": e.Name}
	}
	change := fmt.Sprintf("%012d", e.Change)
	s.host.Emit(client.StateChange{Volume: e.Name, Kind: kind, Text: text, Args: args, Heard: heard, Order: change, Fact: e.UUID.String() + " there=" + change})
}

func (s *Server) emitEvicted(volume string) {
	s.host.Emit(client.StateChange{Volume: volume, Kind: client.EventEvicted, Text: "this server was replaced; its copy will be deleted in seven days"})
}

// Events returns the notes in this server's event log, oldest first.
func (s *Server) Events() []client.StateChange {
	if s.host.Events == nil { // before Start
		return nil
	}
	return s.host.Events.Notes()
}

// EventLog returns this server's events and, unless here is set, those of its peers.
func (s *Server) EventLog(ctx context.Context, q *client.EventQuery, here bool) client.EventLog {
	own := client.ServerEvents{Server: s.opt.ID.String(), Events: []client.StateChange{}}
	if s.host.Events != nil { // nil before Start
		own.Events, own.Last = s.host.Events.Read(q)
	}
	log := client.EventLog{Servers: []client.ServerEvents{own}}
	if here {
		return log
	}
	ctx, cancel := context.WithTimeout(ctx, s.opt.PeerTimeout)
	defer cancel()
	others := s.host.Links.Others()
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

package server

import (
	"context"
	"errors"
	"fmt"
	"slices"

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
	for _, r := range eventsRoute.Within(s.opt.PeerTimeout).All(ctx, s.Relay, s.Others(), q.Values()) {
		log.Servers = append(log.Servers, eventsIn(r))
	}
	slices.SortFunc(log.Servers, func(a, b client.ServerEvents) int {
		return record.MustServerID(a.Server).Compare(record.MustServerID(b.Server))
	})
	return log
}

// eventsIn returns the events in a peer's reply, or its error.
func eventsIn(r relay.Reply[client.EventLog]) client.ServerEvents {
	if r.Err == nil && len(r.Answer.Servers) != 1 {
		r.Err = errors.New("the answer is not what this version expects")
	}
	if r.Err != nil {
		return client.ServerEvents{Server: r.From.String(), Error: r.Err.Error(), Events: []client.StateChange{}}
	}
	return r.Answer.Servers[0]
}

package server

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volumes, startup, shutdown and commands. Does: adds their events to this server's event log
// (package events), and reads it together with those of the peers. Goes to: package admin.

// Emit adds an event to the event log of a running server. It is for events that arise outside the server, in the
// program that runs it.
func (s *Server) Emit(e client.StateChange) { s.host.Emit(e) }

func (s *Server) emitStart() {
	e := client.StateChange{Kind: client.EventStarted, Text: "the server started", Args: map[string]string{"version": s.opt.Version}}
	if !s.host.Events.Stopped() {
		e.Warn = true
		e.Text = "the server started; before, it had not stopped gracefully"
	}
	s.host.Emit(e)
}

// Events returns the notes in this server's event log, oldest first.
func (s *Server) Events() []client.StateChange {
	if s.host.Events == nil { // the event log is not open before Start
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
		r.Err = errors.New("the answer is not what this version expects; the other server may run another version")
	}
	if r.Err != nil {
		return client.ServerEvents{Server: r.From.String(), Error: r.Err.Error(), Events: []client.StateChange{}}
	}
	return r.Answer.Servers[0]
}

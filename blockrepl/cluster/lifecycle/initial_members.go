package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume create, once the members are chosen. Does: decides which members take part in the creation, and
// which are absent. Goes to: create.go. An absent member learns of the volume from any other member when it returns
// (rejoin.go).

// ChooseInitialMembers adds the members that do not answer to e.Absent, and moves a copy that answers to the front of
// e.Servers. It returns an error if the volume cannot be created without the absent members.
func (l *Volumes) ChooseInitialMembers(ctx context.Context, e *datadir.Entry) error {
	silent := append(roster.IDs(e.Absent), l.silent(ctx, e)...)
	if len(silent) == 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	members := slices.Concat(roster.Members(roster.Copy, e.Servers...), roster.Members(roster.Witness, e.Witnesses...))
	var why string
	switch {
	case !roster.CanFound(members, silent):
		why = "a new volume needs a majority of its members"
	case filepath.IsAbs(e.Image): // an absent member would later overwrite whatever it finds at that path
		why = "every server must examine the image " + e.Image + " first"
	}
	if why != "" {
		return fault.Because(client.CauseUnavailable, fmt.Errorf("no link to server %s, and %s; start %[1]s, or choose other servers", roster.Names(silent), why))
	}
	first := roster.Without(e.Servers, silent...)[0]
	e.Servers = append([]record.ServerID{first}, roster.Without(e.Servers, first)...)
	e.Absent = nil
	for _, id := range silent {
		e.Absent = append(e.Absent, roster.Server{ID: id, Incarnation: l.Server.Incarnation(id)})
	}
	return nil
}

// silent returns the initial members of e that have no link, or do not answer in time. A server that replies with an
// error is not silent.
func (l *Volumes) silent(ctx context.Context, e *datadir.Entry) (list []record.ServerID) {
	ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout)
	defer cancel()
	for _, r := range hasPart.All(ctx, l.Relay, roster.Without(initialMembers(e), l.ID), named(e.Name, e.UUID)) {
		if errors.Is(r.Err, context.DeadlineExceeded) || r.Err != nil && !l.answers(r.From) {
			list = append(list, r.From)
		}
	}
	return list
}

// initialMembers returns the servers that take part in a creation.
func initialMembers(e *datadir.Entry) []record.ServerID {
	return roster.Without(serversOf(e), roster.IDs(e.Absent)...)
}

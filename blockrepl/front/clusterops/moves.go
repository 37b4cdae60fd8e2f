package clusterops

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: GET /v1/moves. Does: adds to the report of a server the shares that it still serves, and to that of an
// empty disk whether it can be pulled. Goes to: `server drain` and `disk drain`.

func (s *service) moves(ctx context.Context, from string) (client.MoveReport, error) {
	r, err := s.host.Server.Healer().Moves(ctx, from)
	server, disk, ok := strings.Cut(from, "/")
	if err == nil && from != "" && !ok {
		s.addShareMoves(ctx, &r, server)
	}
	if err != nil || !ok || len(r.Moves)+len(r.Silent) > 0 {
		return r, err
	}
	id, err := record.ParseServerID(server)
	if err != nil {
		return r, err
	}
	stays, err := s.host.Server.Storage().DiskStays(ctx, id, disk)
	if err != nil {
		r.Silent = []string{server} // report the server as silent, so that `disk drain` asks again
	}
	r.Stays = stays.Why
	r.Next = stays.Next
	return r, nil
}

// addShareMoves adds a move for each share that a gateway of the server holds, unless its volume has a move already.
func (s *service) addShareMoves(ctx context.Context, r *client.MoveReport, server string) {
	for _, held := range s.host.Server.Gateways().HeldAt(ctx, server) {
		if slices.ContainsFunc(r.Moves, func(m client.CopyMove) bool { return m.Volume == held.Volume }) {
			continue
		}
		m := client.CopyMove{Volume: held.Volume, From: server, Cause: roster.Drain.String(), State: client.MoveBlocked,
			Reason: "no other gateway has taken its share", Next: "blockrepl share show " + held.Volume}
		if held.State == client.ShareMoving {
			m.State = client.MoveWaiting
			m.Reason = "its share is moving"
		}
		r.Moves = append(r.Moves, m)
	}
	slices.SortStableFunc(r.Moves, func(a, b client.CopyMove) int { return cmp.Compare(a.Volume, b.Volume) })
}

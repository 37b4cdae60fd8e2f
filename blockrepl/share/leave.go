package share

import (
	"cmp"
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// awaitMoves waits for the shares to leave cordoned servers, and reports those that stay.
func (s *service) awaitMoves(ctx context.Context, r *client.CordonReport, servers []string) {
	r.SharesLeft = s.host.Server.Gateways().AwaitMoves(ctx, servers)
}

// addShareMoves adds a move for each share that a gateway of the server holds, unless its volume has a move already.
func (s *service) addShareMoves(ctx context.Context, r *client.MoveReport, server string) {
	for _, held := range s.host.Server.Gateways().HeldAt(ctx, server) {
		if slices.ContainsFunc(r.Moves, func(m client.CopyMove) bool { return m.Volume == held.Volume }) {
			continue
		}
		m := client.CopyMove{Volume: held.Volume, From: server, Cause: roster.Drain.String(), State: client.MoveBlocked,
			Reason: "no other gateway has taken its share", Next: finding.Run("share show", held.Volume).Text}
		if held.State == client.ShareMoving {
			m.State = client.MoveWaiting
			m.Reason = "its share is moving"
		}
		r.Moves = append(r.Moves, m)
	}
	slices.SortStableFunc(r.Moves, func(a, b client.CopyMove) int { return cmp.Compare(a.Volume, b.Volume) })
}

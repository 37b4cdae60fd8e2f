package clusterops

import (
	"context"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: GET /v1/moves. Does: adds to the report of a server what features still hold there, and to that of an
// empty disk whether it can be pulled. Goes to: `server drain` and `disk drain`.

func (s *service) moves(ctx context.Context, from string) (client.MoveReport, error) {
	r, err := s.host.Server.Healer().Moves(ctx, from)
	server, disk, ok := strings.Cut(from, "/")
	if err == nil && from != "" && !ok {
		for i := range s.host.Plugs {
			if add := s.host.Plugs[i].Moves; add != nil {
				add(ctx, &r, server)
			}
		}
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

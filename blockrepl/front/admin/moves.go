package admin

import (
	"context"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: GET /v1/moves. Does: adds to the report of an empty disk whether it can be pulled. Goes to: `disk drain`.

func (d *API) moves(ctx context.Context, from string) (client.MoveReport, error) {
	r, err := d.server.Healer().Moves(ctx, from)
	server, disk, ok := strings.Cut(from, "/")
	if err != nil || !ok || len(r.Moves)+len(r.Silent) > 0 {
		return r, err
	}
	id, err := record.ParseServerID(server)
	if err != nil {
		return r, err
	}
	stays, err := d.server.Storage().DiskStays(ctx, id, disk)
	if err != nil {
		r.Silent = []string{server} // report the server as silent, so that `disk drain` asks again
	}
	r.Stays = stays.Why
	r.Next = stays.Next
	return r, nil
}

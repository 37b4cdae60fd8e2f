package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the table of routes. Does: parses the two moments to compare. Goes to: the volume.

func diff(ctx context.Context, v *volume.Volume, q url.Values) (none client.DiffReport, err error) {
	off, err := strconv.ParseInt(cmp.Or(q.Get("off"), "0"), 10, 64)
	if err != nil || q.Get("from") == "" {
		return none, fmt.Errorf("%w: want the parameters from (a snapshot) and off (an offset in bytes)", server.ErrBadRequest)
	}
	return v.PointInTime().Diff(ctx, q.Get("from"), q.Get("to"), off)
}

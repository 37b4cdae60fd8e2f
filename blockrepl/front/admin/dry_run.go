package admin

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the dry runs of commands that become records. Does: makes the checks that the state machine
// would make. Goes to: the command's report.

func (d *API) planResize(ctx context.Context, v *volume.Volume, q client.ResizeRequest) (out client.ResizeReport, err error) {
	status, err := d.host.ServingStatus(ctx, v)
	if err != nil {
		return out, err
	}
	if q.SizeBytes < status.Size {
		return out, fmt.Errorf("%w: the volume has %d bytes; shrinking would cut off data", replica.ErrRefused, status.Size)
	}
	out, _, err = d.mayResize(ctx, v, q) // a dry run reserves no space, so there is no reservation to end
	return out, err
}

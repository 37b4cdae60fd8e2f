package admin

import (
	"context"
	"fmt"
	"reflect"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the dry runs of commands that become records. Does: makes the checks that the state machine
// would make. Goes to: the command's report.
//
// A server that predates a command's dry run cannot mistake it for the command: readBody has always rejected
// unknown fields.

// isDryRun reports whether the decoded body of a command, a pointer to a struct, requests a dry run.
func isDryRun(body any) bool {
	field := reflect.ValueOf(body).Elem().FieldByName("DryRun")
	return field.IsValid() && field.Bool()
}

// servingStatus returns the volume's status, or an error if a record could not be committed now.
func (d *API) servingStatus(ctx context.Context, v *volume.Volume) (replica.Status, error) {
	status, err := v.StatusSoon(ctx)
	_, noImage := v.ImageSize()
	switch master := status.Config.Master(); {
	case err != nil:
	// This server has no image, as on a witness, so it does not know the size. Redirect to the master.
	case noImage != nil && !master.IsZero() && master != d.server.ID():
		err = &replica.ElsewhereError{Server: master}
	// Do not refuse outright, because each side of a split brain that has a master still commits records.
	case status.State == health.SplitBrain:
		_, err = v.Confirm(ctx)
	case status.State == health.Suspended, status.State == health.FailedHere:
		err = fmt.Errorf("%w: volume %s accepts no changes now: its state is %s", replica.ErrRefused, v.Name(), status.State)
	}
	return status, err
}

func (d *API) planResize(ctx context.Context, v *volume.Volume, q client.ResizeRequest) (out client.ResizeReport, err error) {
	status, err := d.servingStatus(ctx, v)
	if err != nil {
		return out, err
	}
	if q.SizeBytes < status.Size {
		return out, fmt.Errorf("%w: the volume has %d bytes; shrinking would cut off data", replica.ErrRefused, status.Size)
	}
	out, _, err = d.mayResize(ctx, v, q) // a dry run reserves no space, so there is no reservation to end
	return out, err
}

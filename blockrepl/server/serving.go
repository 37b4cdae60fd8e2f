package server

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// ServingStatus returns the volume's status, or an error if a record could not be committed now.
func (s *Server) ServingStatus(ctx context.Context, v *volume.Volume) (replica.Status, error) {
	status, err := v.StatusSoon(ctx)
	_, noImage := v.ImageSize()
	switch master := status.Config.Master(); {
	case err != nil:
	// This server has no image, as on a witness, so it does not know the size. Redirect to the master.
	case noImage != nil && !master.IsZero() && master != s.ID():
		err = &replica.ElsewhereError{Server: master}
	// Do not refuse outright, because each side of a split brain that has a master still commits records.
	case status.State == health.SplitBrain:
		_, err = v.Confirm(ctx)
	case status.State == health.Suspended, status.State == health.FailedHere:
		err = fault.Because(client.CauseUnavailable, fmt.Errorf("%w: volume %s accepts no changes now: its state is %s", replica.ErrRefused, v.Name(), status.State))
	}
	return status, err
}

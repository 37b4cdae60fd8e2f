package volume

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/journal/record"
)

// CheckAdminHolds refuses an operator's removal of a volume of which an admin holds a snapshot. Unless force is set, it
// also refuses if this server may have missed such a hold.
func (h *Host) CheckAdminHolds(ctx context.Context, id record.VolumeID, force bool) error {
	if pointintime.HoldsAsAdmin(ctx) {
		return nil
	}
	certain := false
	if v := h.ByID(id); v != nil {
		list := pointintime.WithMissing(v.PointInTime().AllSnapshots(ctx))
		if err := pointintime.CheckAdminHolds(ctx, v.Name(), list.Snapshots...); err != nil {
			return err
		}
		certain = len(list.Silent)+len(list.Closed) == 0 || v.State().Serving
	}
	if certain || force {
		return nil
	}
	return fault.Because(client.CauseUnavailable, fmt.Errorf("%w: server %s cannot know whether an admin holds a snapshot of the volume, because not all its copies answer; try again, or ask an admin",
		replica.ErrRefused, h.ID))
}

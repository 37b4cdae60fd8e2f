package volume

import (
	"context"
	"errors"
)

// GroupSnapshotFunc takes a scheduled snapshot of all volumes of a group at one instant, or of none.
type GroupSnapshotFunc func(ctx context.Context, group, snapshot string) error

// OnGroupSnapshot sets the function that takes the scheduled snapshots of groups.
func (h *Host) OnGroupSnapshot(f GroupSnapshotFunc) { h.groupSnapshot.Store(&f) }

// takeScheduled takes a snapshot that the schedule names: of the volume's group, or of the volume if group is "".
func (v *Volume) takeScheduled(ctx context.Context, group, name string) error {
	if group == "" {
		return v.host.Quotas.TakeScheduled(ctx, v, name)
	}
	take := v.host.groupSnapshot.Load()
	if take == nil {
		return errors.New("the server is still starting")
	}
	return (*take)(ctx, group, name)
}

package volumeops

import (
	"context"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/group"
)

// Comes from: the snapshot command with several volumes. Does: validates
// the request. Goes to: package group.

// snapshotGroup takes or removes a snapshot of several volumes at one instant.
func (s *service) snapshotGroup(ctx context.Context, q client.GroupSnapshotRequest) (client.GroupSnapshotReport, error) {
	report, err := groupSnapshot(ctx, s.groups, &q)
	if err == nil && !q.DryRun {
		s.host.Log.Info("command done", "command", "snapshot", "volumes", strings.Join(q.Volumes, " "), "held_seconds", report.HeldSeconds)
	}
	return report, err
}

func groupSnapshot(ctx context.Context, groups *group.Service, q *client.GroupSnapshotRequest) (none client.GroupSnapshotReport, err error) {
	if err := checkSnapshot(client.SnapshotRequest{Name: q.Name, KeepSeconds: q.KeepSeconds, Remove: q.Remove, AsPlatform: q.AsPlatform, Hold: q.Hold}); err != nil {
		return none, err
	}
	if err := group.CheckVolumes(q.Volumes); err != nil {
		return none, err
	}
	if q.Remove {
		return groups.Remove(ctx, q)
	}
	return groups.Take(ctx, q)
}

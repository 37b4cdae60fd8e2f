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
func (s *service) snapshotGroup(ctx context.Context, q client.GroupBookmarkRequest) (client.GroupBookmarkReport, error) {
	report, err := groupSnapshot(ctx, s.groups, &q)
	if err == nil && !q.DryRun {
		s.host.Log.Info("command done", "command", "bookmark", "volumes", strings.Join(q.Volumes, " "), "held_seconds", report.HeldSeconds)
	}
	return report, err
}

func groupSnapshot(ctx context.Context, groups *group.Service, q *client.GroupBookmarkRequest) (none client.GroupBookmarkReport, err error) {
	if err := checkSnapshot(client.BookmarkRequest{Name: q.Name, KeepSeconds: q.KeepSeconds, Remove: q.Remove, UnlessHeld: q.UnlessHeld, Hold: q.Hold}); err != nil {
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

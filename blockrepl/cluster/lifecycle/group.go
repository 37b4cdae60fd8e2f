package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// CheckGroup returns an error if a volume may not join a group. id is zero for a new volume, and "" is no group.
func (l *Volumes) CheckGroup(ctx context.Context, id record.VolumeID, group string) error {
	if group == "" {
		return nil
	}
	metadata := l.Directory.Metadata()
	sender, _ := access.From(ctx)
	others := slices.DeleteFunc(metadata.Group(group), func(v directory.Volume) bool { return v.ID == id })
	refuse := fault.Kind{Cause: client.CauseState, Permanent: true}
	switch {
	case !metadata.ScopeOf(sender).HasName(group): // or one team could stop the snapshots of another
		refuse.Cause = client.CauseForbidden
		return refuse.Wrap(finding.Errorf("%w: a group's name must match a pattern of your projects, and %s does not; see `%v`", replica.ErrRefused, group, finding.Run("project list")))
	case !l.Directory.Upgraded(): // an older master would take its volume out of the directory's group, and snapshot it alone
		return refuse.Wrap(finding.Errorf("%w: groups need all servers to run this release, and this server cannot confirm that; see `%v`", replica.ErrRefused, finding.Run("status")))
	case len(others) >= client.GroupMax:
		return refuse.Wrap(fmt.Errorf("%w: group %s has %d volumes, and may have no more", replica.ErrRefused, group, len(others)))
	}
	return nil
}

// CommitGroup stores the group of a volume that this server leads on a majority of the servers. A later command finds
// the volume in that group, whichever server it is sent to.
func (l *Volumes) CommitGroup(ctx context.Context, v Volume) error {
	l.publish(v, new(v.State()))
	d, listed := l.listing(v.ID())
	if !listed {
		return nil // the entry will have the group when it is made
	}
	if err := l.Directory.Commit(ctx, false, d.Entry()); err != nil && !errors.Is(err, dirsync.ErrOvertaken) {
		return fmt.Errorf("%w: the options are set, but other servers may not know the volume's group yet: %v", replica.ErrIncomplete, err)
	}
	return nil
}

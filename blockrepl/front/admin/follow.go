package admin

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: promote and status. Does: records an operator's choice of master, and describes the writers that a master
// may follow. Goes to: package follow.

// keepPromoted stores in the volume's settings that the operator chose this server as the master, so that the master
// does not move to the writer again. The promotion's own roster lacks that note if the server was already the master,
// or was forced. keepPromoted returns a warning if it fails.
func (d *API) keepPromoted(ctx context.Context, v *volume.Volume) (warning string) {
	changes := follow.Promoted(v.State().Accepted.Settings, d.server.ID())
	if changes == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.SetOptions{ID: id, Settings: changes} }); err != nil {
		return fmt.Sprintf("the master may move again, because %s follows its writer; repeat the command when the volume is healthy", v.Name())
	}
	return ""
}

// following describes the volume's writers on this server, and its setting follow, for a poll of the cluster.
func (d *API) following(v *volume.Volume, draining bool) overview.Following {
	p := d.server.Follower().PresenceOf(v)
	s := v.State().Accepted.Settings
	f := overview.Following{Setting: string(s.Follow()), Promoted: s.Get(roster.KeyPromoted) != "", Writers: len(p.Writers)}
	if len(p.Writers) > 0 {
		f.Tunneled = !p.Writers[0].Door.IsZero()
		f.Settled = p.Writers[0].For >= follow.MasterAfter
		f.Unfit = p.Unfit != "" || draining
	}
	return f
}

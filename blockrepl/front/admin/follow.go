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

// Comes from: promote and status. Does: converts. Goes to: package follow.

// keepPromoted records the operator's promotion of this server if the new roster does not: the server was the
// master already, or was forced. It returns a warning if that fails.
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

// following describes a volume's writers on this server for a cluster survey.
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

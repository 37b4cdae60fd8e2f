package status

import (
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: package follow. Does: describes the writers that a master may follow. Goes to: the status.

// following describes the volume's writers on this server, and its setting follow, for a poll of the cluster.
func (d *Reporter) following(v *volume.Volume, draining bool) overview.Following {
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

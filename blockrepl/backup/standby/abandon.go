package standby

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
)

// Comes from: the start of a session. Does: gives up the standby's position if the source's records cannot continue its
// content (rules E1 and E2). Goes to: session.go, which then compares all content with a base (full backup).

// checkPosition gives up the standby's position if the source has abandoned it, or if the operator has accepted a loss
// of the standby itself, and thereby perhaps a changed image. It must precede the session's other commits.
func (x *session) checkPosition(ctx context.Context) error {
	accepted := x.state.Seq != 0 && x.v.LastLoss() > x.state.Seq
	lostConsistent, err := x.isAbandoned(ctx, x.state.Has)
	lostDirty := false
	if dirty := x.state.DirtyInterval; dirty != nil && err == nil {
		lostDirty, err = x.isAbandoned(ctx, dirty.Upto)
	}
	if err != nil || !accepted && !lostConsistent && !lostDirty {
		return err
	}
	return x.commit(ctx, writers.NoCommand, func(s *writers.Standby) {
		if (accepted || lostConsistent) && s.Has.Volume == s.Source.Volume {
			s.Has.Void = true
		}
		if s.DirtyInterval != nil {
			s.DirtyInterval = &writers.DirtyInterval{}
		}
	})
}

// isAbandoned reports whether the source's manifest newly shows that the source has abandoned the state m. An earlier
// round has already checked a cached manifest.
func (x *session) isAbandoned(ctx context.Context, m writers.Moment) (bool, error) {
	if x.cached || x.source.Manifest == nil || m.Void || m.Volume != x.state.Source.Volume {
		return false, nil
	}
	return x.a.HasAbandoned(ctx, x.source.Manifest, m)
}

// adviseUnplaced returns the ways out for a standby that cannot tell its branch. Only a person can choose, because the
// archive does not show whether the source still exists.
func adviseUnplaced(name string) client.Advice {
	const lost = "the source's cluster is lost"
	const spare = "that cluster still has the volume, and nobody needs the standby's content and snapshots"
	return finding.Advise("the standby may hold the only copy of some writes; if %s, go on with the standby's own state, without the writes that it lacks: %v; if %s, have the source copied anew: %v",
		lost, finding.Asserting(lost, finding.Run("backup activate", name, "--accept-loss")),
		spare, finding.Asserting(spare, finding.Run("volume remove", name)))
}

// isNewerThanDescription reports whether the source has taken the original of the snapshot b after it wrote its
// description. A higher number does not show that if the source has gone back to lower numbers since.
func (x *session) isNewerThanDescription(b snapshot.Snapshot) bool {
	h := x.source.Manifest
	wentBack := h != nil && h.Abandonments.MayInclude(b.Source) && b.Source > x.state.Has.Seq && x.state.DirtyInterval == nil
	return b.Source > x.source.Number && !wentBack
}

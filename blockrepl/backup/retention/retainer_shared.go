package retention

import (
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
)

// Comes from: Retainer.Extend for a clone. Does: locks the objects of the origin from which the clone is restored. Goes
// to: the store.
//
// The clone's Retainer does this itself, because the origin may be removed, or its servers may be down. The notes lie
// with the origin's, so that all clones of a state pay for it once.
//
// If the origin's snapshot gets a base of its own, restores move to that base. The clone watches for it, because the
// origin may fail before it has locked the older chunks that the base uses.

func checkedNote(s *SharedPlan) string { return "checked." + archive.Hex16(uint64(s.Number)) }

// SharedPlan names the objects of an origin from which a shared state is restored.
type SharedPlan struct {
	archive.SharedState
	base     archive.BaseName
	segments []archive.LogSegment
}

// SharedPlanOf condenses the result of restore.PlanShared for the state s.
func SharedPlanOf(s archive.SharedState, plan *restore.Plan) *SharedPlan {
	base, _ := archive.ParseBase(plan.BaseObject())
	return &SharedPlan{SharedState: s, base: base, segments: plan.Segments()}
}

// extendOrigin locks the state that a's volume shares, if it needs one. It returns the weakest mode that it has found.
func (r *Retainer) extendOrigin(ctx context.Context, a *archive.Archive, living Living, now time.Time) (objstore.LockMode, error) {
	r.awaited = ""
	if !r.needsOrigin(ctx, a, living, now) {
		return r.Mode, nil
	}
	plan, err := r.planShared(ctx, a, living)
	if err != nil {
		return r.Mode, err
	}
	if r.origin == nil {
		r.origin = &Retainer{Retention: r.Retention}
	}
	has, err := r.origin.extendVolume(ctx, a.Sibling(plan.Volume), Living{Base: &plan.base, shared: plan}, now)
	r.Requests.Add(r.origin.Requests.Swap(0))
	return has.Mode, err
}

// needsOrigin reports whether a living state may have to be restored from the origin's backup. Finding that none does
// lists the clone's objects, so that answer holds for the period, unless the clone loses its base.
func (r *Retainer) needsOrigin(ctx context.Context, a *archive.Archive, living Living, now time.Time) bool {
	switch same := living.SameAs; {
	case same == nil || same.Wrong:
		return false
	case same.Lasts():
		return true
	case living.Base != nil && r.independent.Equal(r.Until(now)):
		return false
	case living.isSelfContained(ctx, a):
		r.independent = r.Until(now)
		return false
	}
	r.independent = time.Time{}
	return true
}

// isSelfContained reports whether the clone's own objects restore its newest state, and its snapshots from before the
// first write. Any error counts as no, because a needless lock costs only space.
func (l Living) isSelfContained(ctx context.Context, a *archive.Archive) bool {
	hasBase := func(plan *restore.Plan, err error) bool { return err == nil && plan.BaseObject() != "" }
	return hasBase(restore.PlanNewest(ctx, a)) && !slices.ContainsFunc(l.Snapshots, func(s archive.Snapshot) bool {
		return l.SameAs.Covers(s.Number) && !hasBase(restore.PlanSnapshot(ctx, a, s))
	})
}

// planShared returns Living.Planned if that still holds, and otherwise plans again.
func (r *Retainer) planShared(ctx context.Context, a *archive.Archive, living Living) (*SharedPlan, error) {
	state := living.SameAs.Origin
	ownBase := a.Sibling(state.Volume).BasePath(state.Snapshot().BaseName())
	hasOwnBase := isReadable(ctx, a.Store, ownBase) // before the planning, so that no base appears unnoticed in between
	if !hasOwnBase {
		r.awaited = ownBase
	}
	if p := living.Planned; p != nil && p.SharedState == state && p.base.OfSnapshot() == hasOwnBase {
		return p, nil
	}
	plan, err := restore.PlanShared(ctx, a, state)
	if err != nil {
		return nil, err
	}
	return SharedPlanOf(state, plan), nil
}

// HasNewSharedBase reports whether the snapshot that a clone shares has got a base of its own since the last Extend. It
// costs at most one read, and returns false if the store does not answer.
func (r *Retainer) HasNewSharedBase(ctx context.Context, s objstore.Store) bool {
	return r.awaited != "" && isReadable(ctx, s, r.awaited)
}

func isReadable(ctx context.Context, s objstore.Store, name string) bool {
	_, err := s.GetRange(ctx, name, 0, 1)
	return err == nil
}

package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Comes from: the description of a clone that nobody has written to (archive/clones.go). Does: reads the clone from the
// backups of its origin. Goes to: restores and standbys.

// planIn plans the state in the origin's archive. It goes by the number alone while the time is unknown, because
// PlanSnapshot refuses a record of another time.
func planIn(ctx context.Context, s archive.SharedState, origin *archive.Archive) (*Plan, error) {
	if s.Taken == 0 {
		return NewPlan(ctx, origin, upTo(s.Number))
	}
	return PlanSnapshot(ctx, origin, s.Snapshot())
}

// ErrUnshared means that the archive lacks the state from which a clone was made. It matches ErrMissing.
var ErrUnshared error = objstore.Absent("the clone has no backup of its own from that time, and the backup of its origin has expired or is lost")

// PlanShared plans the restore of the state that a's volume shares. The numbers in the plan are those of the origin.
func PlanShared(ctx context.Context, a *archive.Archive, s archive.SharedState) (*Plan, error) {
	plan, err := planIn(ctx, s, a.Sibling(s.Volume))
	var last archive.TimedPos
	if err == nil {
		last, err = plan.Last(ctx)
	}
	switch {
	case archive.IsUnreadable(err), errors.Is(err, ErrFilling), errors.Is(err, ErrNoPoint), errors.Is(err, ErrGap):
		return nil, fmt.Errorf("%w: %w", ErrUnshared, err)
	case err != nil:
		return nil, err
	case plan.BaseObject() == "" || last.Seq != s.Number || last.Sum != 0 && s.Sum != 0 && last.Sum != s.Sum:
		return nil, fmt.Errorf("%w: volume %.8s has another state at number %d", ErrUnshared, s.Volume, s.Number)
	}
	return plan, nil
}

// FindShared identifies the archived state from which a's volume was cloned, or returns ErrUnshared. If the origin is an
// unwritten clone too, both share the same state.
func FindShared(ctx context.Context, a *archive.Archive, from terms.Origin) (archive.SharedState, error) {
	s := archive.SharedState{Volume: from.Volume, Number: from.Number}
	d, err := a.Sibling(from.Volume).Description(ctx)
	switch {
	case archive.IsUnreadable(err):
		return s, fmt.Errorf("%w: %w", ErrUnshared, err)
	case err != nil:
		return s, err
	case d.SameAs.Covers(from.Number):
		return d.SameAs.Origin, nil
	}
	if i := slices.IndexFunc(d.Snapshots, func(x archive.Snapshot) bool { return x.Number == from.Number }); i >= 0 {
		s.Taken = d.Snapshots[i].Time.UnixNano()
	}
	plan, err := PlanShared(ctx, a, s)
	if err != nil {
		return s, err
	}
	last, err := plan.Last(ctx)
	s.Sum = last.Sum
	s.Taken = cmp.Or(s.Taken, last.Time) // a snapshot that is not described yet has the time of its record
	return s, err
}

// PatchWhole makes the volume equal to the state of a plan: its base, and the records after it.
func (p *Patcher) PatchWhole(ctx context.Context, plan *Plan, progress func(done int64)) error {
	if err := p.Patch(ctx, plan, 0, progress); err != nil {
		return err
	}
	rest := *plan
	rest.Base = &archive.Base{BaseName: plan.Base.BaseName, Size: p.To.Size()} // the volume stands in for the base
	_, err := rest.Restore(ctx, p.To, func(int) {})
	return err
}

// verifyShared is Verify for a clone that has no objects of its own.
func verifyShared(ctx context.Context, a *archive.Archive, e *inventory.Entry, data bool, c *archive.Checked) error {
	plan, err := PlanShared(ctx, a, e.SameAs.Origin)
	if err == nil {
		c.Bases = 1
		c.Segments = len(plan.segments)
		c.Snapshots = len(slices.DeleteFunc(slices.Clone(e.Snapshots), func(s archive.Snapshot) bool { return !e.SameAs.Covers(s.Number) }))
		objects := plan.Archive.EmptyPlan()
		base, _ := archive.ParseBase(plan.BaseObject())
		_, err = objects.Add(ctx, base)
		c.Chunks = len(objects.Chunks)
	}
	if err == nil && data {
		c.Bytes, err = plan.ReadAll(ctx)
	}
	if archive.IsUnreadable(err) {
		c.Damaged(err)
		return nil
	}
	return err
}

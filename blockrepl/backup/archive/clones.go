package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the description of a clone that nobody has written to. Does: reads the clone from the backups of its
// origin, and keeps those from being deleted. Goes to: restores, standbys, lists and pruning.
//
// Such a clone has no manifest, records or base (full backup). So a program that does not know of SameAs finds a volume
// without a base, and never takes the clone for empty; see clones_old.go.

// SharedState identifies the archived state of a clone's origin.
type SharedState struct {
	Volume record.VolumeID `json:"volume"`
	Number record.Seq      `json:"number"`
	Sum    uint64          `json:"sum,omitempty"` // of that record; zero if only a snapshot's base had the state
	Taken  int64           `json:"taken"`         // the time of the snapshot, in Unix nanoseconds
}

func (s SharedState) snapshot() Snapshot {
	return Snapshot{Name: fmt.Sprintf("%.8s@%d", s.Volume, s.Number), Number: s.Number, Time: time.Unix(0, s.Taken)}
}

// planIn plans the state in the origin's archive. It goes by the number alone while the time is unknown, because
// PlanSnapshot refuses a record of another time.
func (s SharedState) planIn(ctx context.Context, origin *Archive) (*Plan, error) {
	if s.Taken == 0 {
		return origin.Plan(ctx, upTo(s.Number))
	}
	return origin.PlanSnapshot(ctx, s.snapshot())
}

// SameAs says that some states of a clone equal an archived state of its origin, followed by zeroes. It is immutable.
type SameAs struct {
	Origin SharedState `json:"origin"`
	// The clone was found unchanged from its own record First to its record Last, and from Since to Until.
	First record.Seq `json:"first"`
	Last  record.Seq `json:"last"`
	Since time.Time  `json:"since"`
	Until time.Time  `json:"until"`
	// EpochSum is the checksum of the first record of the epoch of Last, because a cluster may go back and reuse numbers.
	EpochSum uint64 `json:"epoch_sum"`
	// Ended is when the clone began to get backups of its own. While it is zero, no later change is known.
	Ended time.Time `json:"ended,omitzero"`
	// Wrong is set if a comparison has found that the origin's backup differs from the clone, or the clone has abandoned
	// some of these records.
	Wrong bool `json:"wrong,omitempty"`
}

// Lasts reports whether the clone still has no backups but its origin's. s may be nil.
func (s *SameAs) Lasts() bool { return s != nil && s.Ended.IsZero() }

// Covers reports whether the origin's backup restores the clone's state after that record. s may be nil.
func (s *SameAs) Covers(number record.Seq) bool {
	return s != nil && !s.Wrong && s.First <= number && number <= s.Last
}

// With returns the stored s with a server's own knowledge added, or s itself if that is not worth storing. Either may
// be nil. An end is final, so the servers of a clone never undo each other's changes.
func (s *SameAs) With(own *SameAs) *SameAs {
	if s == nil || own == nil {
		return cmp.Or(s, own)
	}
	next := *s
	next.Ended = cmp.Or(s.Ended, own.Ended)
	next.Wrong = s.Wrong || own.Wrong
	if own.First <= s.Last && (own.Last > s.Last || !own.Lasts()) {
		next.Until = later(own.Until, s.Until)
		if own.Last > s.Last {
			next.Last = own.Last
			next.EpochSum = own.EpochSum
		}
	}
	if next == *s {
		return s
	}
	return &next
}

// OnlyShares reports whether the volume is a clone that has no objects of its own, and is read from its origin's.
func (e *Entry) OnlyShares() bool {
	return e.Manifest == nil && e.Continues == nil && e.SameAs != nil && !e.SameAs.Wrong
}

func (a *Archive) sibling(id record.VolumeID) *Archive {
	return &Archive{Store: a.Store, Key: a.Key, Volume: id, Gate: a.Gate}
}

// ErrUnshared means that the archive lacks the state from which a clone was made. It matches ErrMissing.
var ErrUnshared error = absent("the clone has no backup of its own from that time, and the backup of its origin has expired or is lost")

// PlanShared plans the restore of the state that a's volume shares. The numbers in the plan are those of the origin.
func (a *Archive) PlanShared(ctx context.Context, s SharedState) (*Plan, error) {
	plan, err := s.planIn(ctx, a.sibling(s.Volume))
	var last TimedPos
	if err == nil {
		last, err = plan.Last(ctx)
	}
	switch {
	case isUnreadable(err), errors.Is(err, ErrFilling), errors.Is(err, ErrNoPoint), errors.Is(err, ErrGap):
		return nil, fmt.Errorf("%w: %w", ErrUnshared, err)
	case err != nil:
		return nil, err
	case plan.baseObject() == "" || last.Seq != s.Number || last.Sum != 0 && s.Sum != 0 && last.Sum != s.Sum:
		return nil, fmt.Errorf("%w: volume %.8s has another state at number %d", ErrUnshared, s.Volume, s.Number)
	}
	return plan, nil
}

// FindShared identifies the archived state from which a's volume was cloned, or returns ErrUnshared. If the origin is an
// unwritten clone too, both share the same state.
func (a *Archive) FindShared(ctx context.Context, from terms.Origin) (SharedState, error) {
	s := SharedState{Volume: from.Volume, Number: from.Number}
	d, err := a.sibling(from.Volume).Description(ctx)
	switch {
	case isUnreadable(err):
		return s, fmt.Errorf("%w: %w", ErrUnshared, err)
	case err != nil:
		return s, err
	case d.SameAs.Covers(from.Number):
		return d.SameAs.Origin, nil
	}
	if i := slices.IndexFunc(d.Snapshots, func(x Snapshot) bool { return x.Number == from.Number }); i >= 0 {
		s.Taken = d.Snapshots[i].Time.UnixNano()
	}
	plan, err := a.PlanShared(ctx, s)
	if err != nil {
		return s, err
	}
	last, err := plan.Last(ctx)
	s.Sum = last.Sum
	s.Taken = cmp.Or(s.Taken, last.Time) // a snapshot that is not described yet has the time of its record
	return s, err
}

// DelaysPruning reports whether the plan's base has expired, so that keeping it also keeps all later records.
func (p *Plan) DelaysPruning(ctx context.Context, keep Keep, now time.Time) (bool, error) {
	bases, err := p.a.Bases(ctx)
	if err != nil || !slices.Contains(bases[:keep.Expired(bases, now)], p.Base.BaseName) {
		return false, err
	}
	d, err := p.a.Description(ctx)
	if isUnreadable(err) {
		return true, nil
	}
	return err == nil && d.Removed.IsZero() && !d.LeftOut(), err // otherwise nothing is pruned anyway
}

// prunerLead is the longest time by which a clone anticipates the expiry of its state. It covers two daily checks.
const prunerLead = 48 * time.Hour

// MayBePrunedElsewhere reports whether the pruning runs elsewhere, and soon only a clone's description would keep the
// plan's state. That is too little, because a thief can rewrite that description.
func (p *Plan) MayBePrunedElsewhere(ctx context.Context, keep Keep, now time.Time) (bool, error) {
	if !keep.Elsewhere {
		return false, nil
	}
	d, err := p.a.Description(ctx)
	switch base, _ := parseBase(p.baseObject()); {
	case isUnreadable(err):
		return true, nil
	case err != nil:
		return false, err
	case !d.Removed.IsZero():
		return true, nil
	case base.ofSnapshot():
		return !slices.ContainsFunc(d.Snapshots, func(s Snapshot) bool { return s.baseName() == base }), nil
	}
	return p.DelaysPruning(ctx, keep, now.Add(min(keep.Age/2, prunerLead)))
}

// HasShared reports whether the listings show the state that a clone shares. It is not safe for concurrent use.
func (c *Catalog) HasShared(ctx context.Context, a *Archive, s *SameAs) (_ bool, err error) {
	if s == nil || s.Wrong {
		return false, nil
	}
	if c.origins == nil {
		c.origins = map[record.VolumeID]*Overview{}
	}
	id := s.Origin.Volume
	if c.origins[id] == nil {
		if c.origins[id], err = a.overviewOf(ctx, id); err != nil {
			return false, err
		}
	}
	return len(c.origins[id].Lacking([]Snapshot{s.Origin.snapshot()})) == 0, nil
}

// cloneNeeds returns the states of a's volume from which clones are restored.
func (c *Catalog) cloneNeeds(ctx context.Context, a *Archive) (list []Need, _ error) {
	var bases []BaseName
	for _, e := range c.Entries {
		s := e.SameAs
		if s == nil || s.Wrong || s.Origin.Volume != a.Volume {
			continue
		}
		var err error
		if bases == nil {
			if bases, err = listParsed(ctx, a, basesDir, parseBase); err != nil {
				return nil, err
			}
		}
		if !slices.ContainsFunc(bases, func(b BaseName) bool { return b.At.Seq <= s.Origin.Number || b == s.Origin.snapshot().baseName() }) {
			continue // the state has already expired
		}
		n := Need{Volume: e.Volume, Name: e.Name, Number: s.Origin.Number, cluster: e.Cluster}
		if n.clone, err = c.cloneNeedOf(ctx, a, e); err != nil {
			return nil, err
		}
		list = append(list, n)
	}
	return list, nil
}

// Clones returns the states of a's volume that clones still need under the policy keep.
func (c *Catalog) Clones(ctx context.Context, a *Archive, keep Keep) ([]Need, error) {
	needs, err := c.cloneNeeds(ctx, a)
	return withoutLapsed(needs, keep, time.Now()), err
}

// cloneNeed says how a clone depends on its origin's backup.
type cloneNeed struct {
	base BaseName // the name that the own base of the origin's snapshot has, or would have
	// past is zero if a living volume's newest state or snapshot has the need. Otherwise it is when that ceased.
	past time.Time
	// partly is set if the clone has other backups too.
	partly bool
}

func (c *Catalog) cloneNeedOf(ctx context.Context, a *Archive, e *Entry) (_ *cloneNeed, err error) {
	own := new(Overview)
	if e.Manifest != nil {
		if own, err = a.overviewOf(ctx, e.Volume); err != nil {
			return nil, err
		}
	}
	s := e.SameAs
	n := &cloneNeed{base: s.Origin.snapshot().baseName()}
	n.partly = len(own.Spans) > 0 && !slices.ContainsFunc(own.Lacking(e.Snapshots), func(x Snapshot) bool { return s.Covers(x.Number) })
	restored, err := c.dependents(ctx, a.sibling(e.Volume))
	switch periods := c.History.Terms(e.Volume); {
	case slices.ContainsFunc(restored, func(r Need) bool { return s.Covers(r.Number) }):
	case n.partly || e.LeftOut():
		n.past = cmp.Or(s.Ended, e.Written)
	case !c.History.InForce(e.Volume) && len(periods) > 0:
		n.past = later(periods[len(periods)-1].Until, e.Seen) // a volume that was replaced may still run
	}
	return n, err
}

// hasLapsed reports whether n is a clone's need of moments that are no longer kept under the policy keep.
// A keep.Age of zero stands for a removal on request, which spares only a clone that has no other backup.
func (n *Need) hasLapsed(keep Keep, now time.Time) bool {
	switch {
	case n.clone == nil || n.clone.past.IsZero():
		return false
	case keep.Age == 0:
		return n.clone.partly
	case n.clone.partly:
		return now.Sub(n.clone.past) >= keep.Age
	}
	return now.Sub(n.clone.past) >= max(keep.Age, keep.Removed) // the state is the clone's last backup
}

// PatchWhole makes the volume equal to the state of a plan: its base, and the records after it.
func (p *Patcher) PatchWhole(ctx context.Context, plan *Plan, progress func(done int64)) error {
	if err := p.Patch(ctx, plan, 0, progress); err != nil {
		return err
	}
	rest := *plan
	rest.Base = &Base{BaseName: plan.Base.BaseName, Size: p.To.Size()} // the volume stands in for the base
	_, err := rest.Restore(ctx, onlyGrowing{p.To}, func(int) {})
	return err
}

// onlyGrowing is a Content that ignores a size which it has already.
type onlyGrowing struct{ Content }

func (c onlyGrowing) Resize(size int64) error {
	if size <= c.Size() {
		return nil
	}
	return c.Content.Resize(size)
}

// verifyShared is Verify for a clone that has no objects of its own.
func (a *Archive) verifyShared(ctx context.Context, e *Entry, data bool, c *Checked) error {
	plan, err := a.PlanShared(ctx, e.SameAs.Origin)
	if err == nil {
		c.Bases = 1
		c.Segments = len(plan.segments)
		c.Snapshots = len(slices.DeleteFunc(slices.Clone(e.Snapshots), func(s Snapshot) bool { return !e.SameAs.Covers(s.Number) }))
		var chunks []Sum
		base, _ := parseBase(plan.baseObject())
		chunks, err = plan.a.newObjectsOf(ctx, base, map[Sum]bool{})
		c.Chunks = len(chunks)
	}
	if err == nil && data {
		_, err = plan.Restore(ctx, countingSink{&c.Bytes}, func(int) {})
	}
	if isUnreadable(err) {
		c.damaged(err)
		return nil
	}
	return err
}

// countingSink is a Sink that only counts the written bytes.
type countingSink struct{ bytes *int64 }

func (s countingSink) Write(p []byte, _ int64) error {
	*s.bytes += int64(len(p))
	return nil
}

func (countingSink) Zero(_, _ int64) error { return nil }

func (countingSink) Resize(int64) error { return nil }

package retention

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the description of a clone that nobody has written to (archive/clones.go). Does: keeps the backups of its
// origin from being deleted. Goes to: lists and pruning.

// DelaysPruning reports whether the plan's base has expired, so that keeping it also keeps all later records.
func DelaysPruning(ctx context.Context, p *restore.Plan, keep Keep, now time.Time) (bool, error) {
	bases, err := p.Archive.Bases(ctx)
	if err != nil || !slices.Contains(bases[:keep.Expired(bases, now)], p.Base.BaseName) {
		return false, err
	}
	d, err := p.Archive.Description(ctx)
	if archive.IsUnreadable(err) {
		return true, nil
	}
	return err == nil && d.Removed.IsZero() && !d.LeftOut(), err // otherwise nothing is pruned anyway
}

// prunerLead is the longest time by which a clone anticipates the expiry of its state. It covers two daily checks.
const prunerLead = 48 * time.Hour

// MayBePrunedElsewhere reports whether the pruning runs elsewhere, and soon only a clone's description would keep the
// plan's state. That is too little, because a thief can rewrite that description.
func MayBePrunedElsewhere(ctx context.Context, p *restore.Plan, keep Keep, now time.Time) (bool, error) {
	if !keep.Elsewhere {
		return false, nil
	}
	d, err := p.Archive.Description(ctx)
	switch base, _ := archive.ParseBase(p.BaseObject()); {
	case archive.IsUnreadable(err):
		return true, nil
	case err != nil:
		return false, err
	case !d.Removed.IsZero():
		return true, nil
	case base.OfSnapshot():
		return !slices.ContainsFunc(d.Snapshots, func(s archive.Snapshot) bool { return s.BaseName() == base }), nil
	}
	return DelaysPruning(ctx, p, keep, now.Add(min(keep.Age/2, prunerLead)))
}

// HasShared reports whether the listings show the state that a clone shares. It is not safe for concurrent use.
func HasShared(ctx context.Context, c *inventory.Catalog, a *archive.Archive, s *archive.SameAs) (_ bool, err error) {
	if s == nil || s.Wrong {
		return false, nil
	}
	if c.Origins == nil {
		c.Origins = map[record.VolumeID]*archive.Overview{}
	}
	id := s.Origin.Volume
	if c.Origins[id] == nil {
		if c.Origins[id], err = overviewOf(ctx, a, id); err != nil {
			return false, err
		}
	}
	return len(c.Origins[id].Lacking([]archive.Snapshot{s.Origin.Snapshot()})) == 0, nil
}

// cloneNeeds returns the states of a's volume from which clones are restored.
func cloneNeeds(ctx context.Context, c *inventory.Catalog, a *archive.Archive) (list []Need, _ error) {
	var bases []archive.BaseName
	for _, e := range c.Entries {
		s := e.SameAs
		if s == nil || s.Wrong || s.Origin.Volume != a.Volume {
			continue
		}
		var err error
		if bases == nil {
			if bases, err = archive.ListParsed(ctx, a, objstore.BasesDir, archive.ParseBase); err != nil {
				return nil, err
			}
		}
		if !slices.ContainsFunc(bases, func(b archive.BaseName) bool {
			return b.At.Seq <= s.Origin.Number || b == s.Origin.Snapshot().BaseName()
		}) {
			continue // the state has already expired
		}
		n := Need{Volume: e.Volume, Name: e.Name, Number: s.Origin.Number, cluster: e.Cluster}
		if n.clone, err = cloneNeedOf(ctx, c, a, e); err != nil {
			return nil, err
		}
		list = append(list, n)
	}
	return list, nil
}

// cloneNeed says how a clone depends on its origin's backup.
type cloneNeed struct {
	base archive.BaseName // the name that the own base of the origin's snapshot has, or would have
	// past is zero if a living volume's newest state or snapshot has the need. Otherwise it is when that ceased.
	past time.Time
	// partly is set if the clone has other backups too.
	partly bool
}

func cloneNeedOf(ctx context.Context, c *inventory.Catalog, a *archive.Archive, e *inventory.Entry) (_ *cloneNeed, err error) {
	own := new(archive.Overview)
	if e.Manifest != nil {
		if own, err = overviewOf(ctx, a, e.Volume); err != nil {
			return nil, err
		}
	}
	s := e.SameAs
	n := &cloneNeed{base: s.Origin.Snapshot().BaseName()}
	n.partly = len(own.Spans) > 0 && !slices.ContainsFunc(own.Lacking(e.Snapshots), func(x archive.Snapshot) bool { return s.Covers(x.Number) })
	restored, err := dependents(ctx, c, a.Sibling(e.Volume))
	switch periods := c.History.Terms(e.Volume); {
	case slices.ContainsFunc(restored, func(r Need) bool { return s.Covers(r.Number) }):
	case n.partly || e.LeftOut():
		n.past = cmp.Or(s.Ended, e.Written)
	case !c.History.InForce(e.Volume) && len(periods) > 0:
		n.past = order.Later(periods[len(periods)-1].Until, e.Seen) // a volume that was replaced may still run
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

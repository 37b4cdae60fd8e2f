package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore of a volume that has several branches. Does: names the other branches, and plans the restore of
// a branch that a person has chosen. Goes to: restore.go.

// Fork returns the fork in the archive that the plan was made from, or nil.
func (p *Plan) Fork(ctx context.Context) (*archive.Fork, error) {
	return p.Archive.ForkIn(ctx, p.Manifest, p.listed)
}

// Abandoned returns the ends of the abandoned branches that begin before the plan ends. For the newest state it returns
// all.
func (p *Plan) Abandoned() []archive.LogSegment {
	return slices.DeleteFunc(p.Manifest.AbandonedEnds(p.listed), func(end archive.LogSegment) bool {
		split, _ := p.Manifest.SplitOf(p.listed, end.To)
		return split > p.End.Seq && p.End.Pos != p.Manifest.End().Pos
	})
}

// PlanPosition plans the restore of the record number at.Seq on the branch that leads to the checksum at.Sum, even if
// the volume has abandoned that branch. The plan's Manifest has a size that suffices for it.
func PlanPosition(ctx context.Context, a *archive.Archive, at record.Pos) (*Plan, error) {
	a = a.WithLongRetries()
	inv, err := a.Inventory(ctx)
	if err != nil {
		return nil, err
	}
	h := inv.Manifest
	aside := len(h.Timelines) == 0 || h.End().Sum != at.Sum || h.End().Seq < at.Seq
	if aside {
		i := slices.IndexFunc(inv.Segments, func(p archive.LogSegment) bool { return p.To.Sum == at.Sum && p.To.Seq >= at.Seq })
		if i < 0 {
			return nil, objstore.Absent(fmt.Sprintf("no branch of volume %s in the archive leads to %v; it may have expired", h.Name, at))
		}
		end := inv.Segments[i]
		first := archive.NewChains(inv.Segments).To(end.To, 0)[0]
		h.Timelines = []archive.Timeline{{From: archive.TimedPos{Pos: first.From, Time: first.Time}, To: archive.TimedPos{Pos: end.To, Time: end.Time}}}
	}
	p, err := planMoment(ctx, a, inv, upTo(at.Seq))
	if errors.Is(err, ErrNoPoint) && !errors.Is(err, ErrFilling) {
		return nil, fmt.Errorf("%w: no base (full backup) of volume %s leads to %v; it may have expired", ErrNoPoint, h.Name, at)
	}
	if err != nil {
		return nil, err
	}
	p.aside = aside
	return p, p.includeResizes(ctx)
}

// includeResizes raises the manifest's size to that of the plan's records, because the stored size may be that of
// another history.
func (p *Plan) includeResizes(ctx context.Context) error {
	return archive.PrefetchSegments(ctx, p.Archive, p.segments, p.Archive.Records, func(_ archive.LogSegment, recs []*record.Record) error {
		for _, r := range recs {
			if r.Kind == record.KindResize {
				p.Manifest.Size = max(p.Manifest.Size, r.Length)
			}
		}
		return nil
	})
}

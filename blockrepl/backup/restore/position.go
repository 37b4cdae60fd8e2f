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

// Comes from: a restore of a volume that has several histories. Does: names the ends of the other histories, and plans
// the restore of such an end. Goes to: restore.go.

// Rivals returns the ends of the stored histories that contradict the plan's state. For the newest state it adds all
// abandoned ones, because a gap may hide the contradiction.
func (p *Plan) Rivals(ctx context.Context) ([]archive.LogSegment, error) {
	rivals, err := p.Archive.Rivals(ctx, p.listed, p.End.Pos)
	if err != nil || len(p.listed) == 0 || p.End.Pos != p.Manifest.End().Pos {
		return rivals, err
	}
	for _, end := range p.Manifest.AbandonedEnds(p.listed) {
		if end.To != p.End.Pos && !slices.Contains(rivals, end) {
			rivals = append(rivals, end)
		}
	}
	return rivals, nil
}

// PlanPosition plans the restore of the history whose log segments lead to the position at, even if the volume has
// abandoned that history. The plan's Manifest has only that timeline, and a size that suffices for it.
func PlanPosition(ctx context.Context, a *archive.Archive, at record.Pos) (*Plan, error) {
	a = a.WithLongRetries()
	inv, err := a.Inventory(ctx)
	if err != nil {
		return nil, err
	}
	h := inv.Manifest
	chains := archive.NewChains(inv.Segments)
	chain := chains.To(at, 0)
	if len(chain) == 0 {
		return nil, objstore.Absent(fmt.Sprintf("no history of volume %s in the archive ends at %v; it may have expired", h.Name, at))
	}
	h.Timelines = []archive.Timeline{{
		From: archive.TimedPos{Pos: chain[0].From, Time: chain[0].Time},
		To:   archive.TimedPos{Pos: at, Time: chain[len(chain)-1].Time},
	}}
	p, err := planMoment(ctx, a, inv, upTo(at.Seq))
	if errors.Is(err, ErrNoPoint) && !errors.Is(err, ErrFilling) {
		return nil, fmt.Errorf("%w: no base (full backup) of volume %s leads to %v; it may have expired", ErrNoPoint, h.Name, at)
	}
	if err != nil {
		return nil, err
	}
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

package restore

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/stamps"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore to a time. Does: finds the numbers between which the time lies, although wrong clocks may
// have dated some records. Goes to: restore.go.

// PlanAt plans the restore of the state at a time. If wrong clocks leave it uncertain which record that time means,
// PlanAt or Plan.Restore returns stamps.ErrOutOfOrder.
func PlanAt(ctx context.Context, a *archive.Archive, at, now time.Time) (*Plan, error) {
	a = a.WithLongRetries()
	inv, err := a.Inventory(ctx)
	if err != nil {
		return planUnwritten(ctx, a, err)
	}
	span, err := placeTime(ctx, a, inv, at, now)
	if err != nil {
		return nil, err
	}
	p, err := planMoment(ctx, a, inv, func(seq record.Seq, ns int64) bool {
		return uint64(seq) <= span.Before || uint64(seq) < span.After && ns <= at.UnixNano()
	})
	if err != nil {
		return nil, err
	}
	p.check = func(r *record.Record) error { // check each replayed record's time, because place has read only the segments around at
		if s := stampOf(r.Seq, r.Time); r.Kind.ChangesImage() && s.Seq <= span.Before && s.Time.Sub(at) > stamps.Slack && !s.Future(now) {
			return stamps.Disorder(s, stampOf(p.End.Seq, p.End.Time), s.Seq-1, client.FormatTime)
		}
		return nil
	}
	return p, nil
}

// placeTime returns the record numbers between which the time at lies. It searches the times in the names of the log
// segments, and then the records of the segments next to at.
func placeTime(ctx context.Context, a *archive.Archive, inv *archive.Inventory, at, now time.Time) (stamps.Span, error) {
	var segments []archive.LogSegment
	var list []stamps.Stamp
	chains := archive.NewChains(inv.Segments)
	for _, timeline := range inv.Manifest.Timelines {
		segments = append(segments, chains.To(timeline.To.Pos, timeline.From.Seq)...)
		list = append(list, stampOf(timeline.To.Seq, timeline.To.Time))
	}
	for _, p := range segments {
		list = append(list, stampOf(p.To.Seq, p.Time))
	}
	place := func() (stamps.Span, error) {
		slices.SortFunc(list, func(a, b stamps.Stamp) int { return cmp.Compare(a.Seq, b.Seq) })
		return stamps.Place(list, at, now, client.FormatTime)
	}
	span, err := place()
	if err != nil {
		return span, err
	}
	for _, p := range segments {
		if end := uint64(p.To.Seq); end != span.Before && end != span.After {
			continue
		}
		recs, err := a.Records(ctx, p)
		if err != nil && !archive.IsDamage(err) { // the restore reports damage if it needs the segment
			return span, err
		}
		for _, r := range recs {
			if r.Kind.ChangesImage() {
				list = append(list, stampOf(r.Seq, r.Time))
			}
		}
	}
	return place()
}

func stampOf(seq record.Seq, ns int64) stamps.Stamp {
	return stamps.Stamp{Seq: uint64(seq), Time: time.Unix(0, ns)}
}

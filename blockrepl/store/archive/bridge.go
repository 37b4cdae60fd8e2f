package archive

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a head with a gap that another server declared, because it read a stale head or runs an earlier
// version that ignores part names. Does: joins the lines if the missing records exist after all. Goes to: the
// head.

// bridge tries once to close each gap in h.
func (u *Uploader) bridge(ctx context.Context, h *Manifest) error {
	for i := 1; i < len(h.Timelines); i++ {
		before := h.Timelines[i-1].To
		at := h.Timelines[i].From.Pos
		if u.bridged[at] {
			continue
		}
		segments, err := u.Archive.segments(ctx, before.Seq)
		if err != nil {
			return err
		}
		if err := u.Archive.endAt(ctx, segments, before.Pos, at); err != nil {
			return err
		}
		if u.bridged == nil {
			u.bridged = map[record.Pos]bool{}
		}
		u.bridged[at] = true
		timelines := len(h.Timelines)
		if err := u.extend(ctx, h, i-1); err != nil {
			return err
		}
		if len(h.Timelines) != timelines || h.Timelines[i-1].To.Seq >= at.Seq {
			continue
		}
		if err := u.backfill(ctx, h, i); err != nil {
			return err
		}
	}
	return nil
}

// backfill uploads the records between lines i-1 and i if any server still has them.
func (u *Uploader) backfill(ctx context.Context, h *Manifest, i int) error {
	end := h.Timelines[i-1].To
	at := h.Timelines[i].From.Pos
	for end.Seq < at.Seq {
		recs, err := u.Journal.Records(end.Seq+1, at.Seq, SegmentBytes)
		if err != nil {
			recs, err = u.Journal.Borrow(ctx, end.Seq+1, at.Seq, SegmentBytes)
		}
		if err != nil || recs[0].Seq != end.Seq+1 || recs[0].Prev != end.Sum {
			return nil // the gap is real
		}
		segment, err := u.Archive.PutRecords(ctx, end.Pos, recs)
		if err != nil {
			return err
		}
		end = TimedPos{segment.To, segment.Time}
	}
	if end.Pos == at {
		h.Timelines[i-1].To = h.Timelines[i].To
		h.Timelines = slices.Delete(h.Timelines, i, i+1)
	}
	return nil
}

// endAt stores a part that ends at the position at, cut from a stored part that spans it. It does nothing if
// no chain connects from with at.
func (a *Archive) endAt(ctx context.Context, segments []LogSegment, from, at record.Pos) error {
	chains := index(segments)
	for _, p := range segments {
		if p.From.Seq >= at.Seq || p.To.Seq <= at.Seq {
			continue
		}
		if ok, err := a.connects(ctx, chains, from, p.To); err != nil {
			return err
		} else if !ok {
			continue
		}
		recs, err := a.records(ctx, p)
		if IsDamage(err) {
			continue
		}
		if err != nil {
			return err
		}
		recs = recs[:at.Seq-p.From.Seq]
		if recs[len(recs)-1].Pos() == at {
			_, err := a.PutRecords(ctx, p.From, recs)
			return err
		}
	}
	return nil
}

package archive

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a manifest with a gap that another server declared, because it read a stale manifest or runs an earlier
// version that ignores log segment names. Does: joins the timelines if the missing records exist after all. Goes to:
// the manifest.

// bridge tries to close each gap between two timelines of h, in case the missing records exist after all. It tries each
// gap only once.
func (u *Uploader) bridge(ctx context.Context, h *Manifest) error {
	for i := 1; i < len(h.Timelines); i++ {
		before := h.Timelines[i-1].To
		at := h.Timelines[i].From.Pos
		if u.bridged[at] {
			continue
		}
		segments, err := u.Archive.Segments(ctx, before.Seq)
		if err != nil {
			return err
		}
		if err := u.Archive.withoutCold().endAt(ctx, segments, before.Pos, at); err != nil {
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

// backfill uploads the records between timelines i-1 and i if any server still has them.
func (u *Uploader) backfill(ctx context.Context, h *Manifest, i int) error {
	at := h.Timelines[i].From.Pos
	end, err := u.putRange(ctx, h.Timelines[i-1].To, at.Seq)
	if errors.Is(err, ErrTrimmed) { // the gap stays
		return nil
	}
	if end.Pos == at {
		h.Timelines[i-1].To = h.Timelines[i].To
		h.Timelines = slices.Delete(h.Timelines, i, i+1)
	}
	return err
}

// putRange stores the records after end up to the number to, and returns the last one that it has reached. The error is
// ErrTrimmed if no server supplies the next record.
func (u *Uploader) putRange(ctx context.Context, end TimedPos, to record.Seq) (TimedPos, error) {
	for end.Seq < to {
		recs, err := u.Journal.Records(end.Seq+1, to, SegmentBytes)
		if err != nil {
			recs, err = u.Journal.Borrow(ctx, end.Seq+1, to, SegmentBytes)
		}
		if err != nil || recs[0].Seq != end.Seq+1 || recs[0].Prev != end.Sum {
			return end, ErrTrimmed
		}
		segment, err := u.Archive.PutRecords(ctx, end.Pos, recs)
		if err != nil {
			return end, err
		}
		end = TimedPos{segment.To, segment.Time}
	}
	return end, nil
}

// endAt stores a log segment that ends exactly at the position at, by copying the start of a stored segment that spans
// at. It does nothing if no chain of segments connects from with at.
func (a *Archive) endAt(ctx context.Context, segments []LogSegment, from, at record.Pos) error {
	chains := NewChains(segments)
	for _, p := range segments {
		if p.From.Seq >= at.Seq || p.To.Seq <= at.Seq {
			continue
		}
		if ok, err := a.connects(ctx, chains, from, p.To); err != nil {
			return err
		} else if !ok {
			continue
		}
		recs, err := a.Records(ctx, p)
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

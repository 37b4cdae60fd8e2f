package restore

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a standby, which holds an earlier state of the volume. Does: reads the records after that state.
// Goes to: the standby's content.

// Tail is the run of archived records that follows a given position, which a standby has yet to read.
type Tail struct {
	End archive.TimedPos
	// Blocked is set if the archive goes on after End, but lacks the next record or does not list it yet.
	Blocked bool

	a        *archive.Archive
	at       record.Pos           // the position of the last record that Next has returned
	segments []archive.LogSegment // still to read
}

// NewTail finds the archived records that follow the position from. It takes one listing of log segments.
func NewTail(ctx context.Context, a *archive.Archive, h *archive.Manifest, from archive.TimedPos) (*Tail, error) {
	segments, err := a.Segments(ctx, from.Seq)
	if err != nil {
		return nil, err
	}
	return tailOf(ctx, a, h, from, segments)
}

// TailUpTo is like Tail, but may end at news.Stored. It needs no listing if the heartbeats in news name all log
// segments up to there.
func TailUpTo(ctx context.Context, a *archive.Archive, h *archive.Manifest, from archive.TimedPos, news archive.News) (*Tail, error) {
	if segments := news.SegmentsAfter(from.Pos); segments != nil {
		return tailOf(ctx, a, h, from, segments)
	}
	return NewTail(ctx, a, h, from)
}

func tailOf(ctx context.Context, a *archive.Archive, h *archive.Manifest, from archive.TimedPos, segments []archive.LogSegment) (*Tail, error) {
	segments = h.Living(segments)
	rest := &archive.Manifest{Epochs: h.Epochs, Timelines: []archive.Timeline{{From: from, To: from}}}
	chains := archive.NewChains(segments)
	if err := a.ExtendTimelines(ctx, rest, segments, chains, archive.DeadEnds{}); err != nil {
		return nil, err
	}
	end := rest.Timelines[0].To
	return &Tail{End: end, Blocked: len(rest.Timelines) > 1 || len(h.Timelines) > 0 && h.End().Seq > end.Seq,
		a: a, at: from.Pos, segments: chains.To(end.Pos, from.Seq)}, nil
}

// Segments returns the number of objects that are still to be read.
func (t *Tail) Segments() int { return len(t.segments) }

// Next reads the next few log segments, and returns their records. After a failure it returns the error together with
// the records read so far.
func (t *Tail) Next(ctx context.Context) (list []*record.Record, err error) {
	err = objstore.Prefetch(ctx, t.segments[:min(len(t.segments), objstore.ChunksInFlight)], t.a.Records, func(_ archive.LogSegment, recs []*record.Record) error {
		for _, r := range recs {
			if r.Seq <= t.at.Seq {
				continue
			}
			if r.Seq != t.at.Seq+1 || r.Prev != t.at.Sum {
				return fmt.Errorf("%w: record %v does not follow %v", objstore.ErrCorrupt, r.Pos(), t.at)
			}
			list = append(list, r)
			t.at = r.Pos()
		}
		t.segments = t.segments[1:]
		return nil
	})
	return list, err
}

// detourSegments is the number of log segments that a standby must be able to skip before it catches up from a base,
// which costs a comparison of the whole volume.
const detourSegments = 512

// HasShortcut reports whether catching up from a base at or below record upto would skip more than detourSegments
// segments of the tail.
func (t *Tail) HasShortcut(ctx context.Context, upto record.Seq) bool {
	if len(t.segments) <= detourSegments {
		return false
	}
	bases, _ := t.a.Bases(ctx) // after an error there is no shortcut, and the records still serve
	return slices.ContainsFunc(bases, func(b archive.BaseName) bool {
		return b.From.Seq >= t.segments[detourSegments].To.Seq && b.At.Seq <= min(upto, t.End.Seq)
	})
}

// PlanNewest is like Plan for the newest state, but does not wait for the end of a long outage of the store.
func PlanNewest(ctx context.Context, a *archive.Archive) (*Plan, error) {
	inv, err := a.Inventory(ctx)
	if err != nil {
		return planUnwritten(ctx, a, err)
	}
	return planMoment(ctx, a, inv, func(record.Seq, int64) bool { return true })
}

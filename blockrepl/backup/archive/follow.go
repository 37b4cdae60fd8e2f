package archive

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a standby, which holds an earlier state of the volume. Does: reads the records after that state.
// Goes to: the standby's content.

// Abandoned reports whether the record with this epoch and number has dropped out of the volume's history, because a
// later epoch began at or before that number.
func (h *Manifest) Abandoned(epoch record.Epoch, seq record.Seq) bool {
	return !epoch.IsZero() && slices.ContainsFunc(h.Epochs, func(e Epoch) bool { return epoch.Less(e.Epoch) && e.First <= seq })
}

// EpochAt returns the epoch of a record as far as h knows it, or zero.
func (h *Manifest) EpochAt(seq record.Seq) (epoch record.Epoch) {
	for _, e := range h.Epochs {
		if e.First <= seq {
			epoch = e.Epoch
		}
	}
	return epoch
}

// Tail is the run of archived records that follows a given position, which a standby has yet to read.
type Tail struct {
	End TimedPos
	// Blocked is set if the archive goes on after End, but lacks the next record or does not list it yet.
	Blocked bool

	a        *Archive
	at       record.Pos   // the position of the last record that Next has returned
	segments []LogSegment // still to read
}

// Tail finds the archived records that follow the position from. It takes one listing of log segments.
func (a *Archive) Tail(ctx context.Context, h *Manifest, from TimedPos) (*Tail, error) {
	segments, err := a.segments(ctx, from.Seq)
	if err != nil {
		return nil, err
	}
	return a.tailOf(ctx, h, from, segments)
}

// TailUpTo is like Tail, but may end at news.Stored. It needs no listing if the heartbeats in news name all log
// segments up to there.
func (a *Archive) TailUpTo(ctx context.Context, h *Manifest, from TimedPos, news News) (*Tail, error) {
	if segments := news.segmentsAfter(from.Pos); segments != nil {
		return a.tailOf(ctx, h, from, segments)
	}
	return a.Tail(ctx, h, from)
}

func (a *Archive) tailOf(ctx context.Context, h *Manifest, from TimedPos, segments []LogSegment) (*Tail, error) {
	segments = h.living(segments)
	rest := &Manifest{Epochs: h.Epochs, Timelines: []Timeline{{From: from, To: from}}}
	chains := index(segments)
	if err := a.extendTimelines(ctx, rest, segments, chains, abandoned{}); err != nil {
		return nil, err
	}
	end := rest.Timelines[0].To
	return &Tail{End: end, Blocked: len(rest.Timelines) > 1 || len(h.Timelines) > 0 && h.End().Seq > end.Seq,
		a: a, at: from.Pos, segments: chains.to(end.Pos, from.Seq)}, nil
}

// Segments returns the number of objects that are still to be read.
func (t *Tail) Segments() int { return len(t.segments) }

// Next reads the next few log segments, and returns their records. After a failure it returns the error together with
// the records read so far.
func (t *Tail) Next(ctx context.Context) (list []*record.Record, err error) {
	err = prefetch(ctx, t.segments[:min(len(t.segments), chunksInFlight)], t.a.records, func(_ LogSegment, recs []*record.Record) error {
		for _, r := range recs {
			if r.Seq <= t.at.Seq {
				continue
			}
			if r.Seq != t.at.Seq+1 || r.Prev != t.at.Sum {
				return fmt.Errorf("%w: record %v does not follow %v", ErrCorrupt, r.Pos(), t.at)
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
	return slices.ContainsFunc(bases, func(b BaseName) bool {
		return b.From.Seq >= t.segments[detourSegments].To.Seq && b.At.Seq <= min(upto, t.End.Seq)
	})
}

// PlanNewest is like Plan for the newest state, but does not wait for the end of a long outage of the store.
func (a *Archive) PlanNewest(ctx context.Context) (*Plan, error) {
	inv, err := a.Inventory(ctx)
	if err != nil {
		return a.planUnwritten(ctx, err)
	}
	return a.planMoment(ctx, inv, func(record.Seq, int64) bool { return true })
}

// CatalogDigest returns a number that changes when a volume appears or gets a new description. It takes two listings
// and three reads.
func CatalogDigest(ctx context.Context, s Store) (uint64, error) {
	h := fnv.New64a()
	described := map[string]bool{}
	err := s.List(ctx, manifestsDir, "", func(o Object) error {
		fmt.Fprintln(h, o.Name)
		return nil
	})
	if err == nil {
		err = s.List(ctx, descriptionsDir, "", func(o Object) error {
			described[o.Name] = true
			fmt.Fprintln(h, o.Name, o.Time.UnixNano(), o.Bytes)
			return nil
		})
	}
	if err != nil {
		return 0, err
	}
	hidden, err := unlisted(ctx, s, time.Now(), described)
	fmt.Fprintln(h, hidden)
	return h.Sum64(), err
}

// SuccessorsDigest returns a number that changes with the result of Successors. It takes one listing.
func SuccessorsDigest(ctx context.Context, s Store) (uint64, error) {
	h := fnv.New64a()
	err := s.List(ctx, successorsDir, "", func(o Object) error {
		fmt.Fprintln(h, o.Name, o.Time.UnixNano(), o.Bytes)
		return nil
	})
	return h.Sum64(), err
}

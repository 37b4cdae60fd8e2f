package archive

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator. Does: reports which moments are restorable. Goes to: the list command, and verify.go.

// Span is a range of archived records. The volume can be restored to its state after any record in the range.
type Span struct {
	First, Last TimedPos
	Bases       []BaseName // ascending
}

// Overview summarizes a volume's archive.
type Overview struct {
	Manifest *Manifest
	Spans    []Span // the newest last
	// Missing describes objects that should exist but do not.
	Missing []string

	segments []LogSegment // the log segments that the spans need
	cold     map[LogSegment]bool
	own      []BaseName // the bases of snapshots
}

// Overview reports to which records the volume can be restored. It works from the manifest and the listings, and rarely
// reads other objects.
func (a *Archive) Overview(ctx context.Context) (*Overview, error) {
	inv, err := a.Inventory(ctx)
	if err != nil {
		return nil, err
	}
	bases := inv.Bases
	chains := NewChains(inv.Segments)
	s := &Overview{Manifest: inv.Manifest, cold: inv.cold}
	if s.own, err = a.OwnBases(ctx); err != nil {
		return nil, err
	}
	if inv.Lost != nil {
		s.Missing = append(s.Missing, fmt.Sprintf("the head object, which lists the volume's records (%v); the servers write a new head with the next records", inv.Lost))
	}
	for i, timeline := range inv.Manifest.Timelines {
		if timeline.Hole && i > 0 {
			s.Missing = append(s.Missing, fmt.Sprintf("records from number %d up to %d", inv.Manifest.Timelines[i-1].To.Seq+1, timeline.From.Seq))
		}
		chain := chains.To(timeline.To.Pos, timeline.From.Seq)
		span := Span{Last: timeline.To}
		for _, b := range bases {
			ok, err := a.OnChain(ctx, chain, timeline, b)
			if err != nil {
				return nil, err
			}
			if ok {
				span.Bases = append(span.Bases, b)
			}
		}
		if reached := ChainStart(chain, timeline); HasBaseBelow(bases, timeline, reached) {
			s.Missing = append(s.Missing, fmt.Sprintf("records up to number %d, which number %d follows", reached, reached+1))
		}
		if len(span.Bases) > 0 {
			span.First = TimedPos{span.Bases[0].At, span.Bases[0].Time}
			s.Spans = append(s.Spans, span)
			for _, p := range chain {
				if p.To.Seq > span.Bases[0].From.Seq {
					s.segments = append(s.segments, p)
				}
			}
		}
	}
	return s, nil
}

// Lacking returns the snapshots of list that cannot be restored: they have no base of their own, and no span includes
// their record number.
func (s *Overview) Lacking(list []Snapshot) []Snapshot {
	return slices.DeleteFunc(slices.Clone(list), func(x Snapshot) bool {
		return slices.Contains(s.own, x.BaseName()) || s.includes(x.Number)
	})
}

func (s *Overview) includes(number record.Seq) bool {
	return slices.ContainsFunc(s.Spans, func(x Span) bool { return x.First.Seq <= number && number <= x.Last.Seq })
}

// ChainStart returns the record number after which a timeline's chain of log segments starts.
func ChainStart(chain []LogSegment, timeline Timeline) record.Seq {
	if len(chain) == 0 {
		return timeline.To.Seq
	}
	return chain[0].From.Seq
}

// HasBaseBelow reports whether the timeline has a base before record reached, where its chain of log segments starts.
// If so, earlier segments were lost rather than pruned, because pruned segments precede all bases.
func HasBaseBelow(bases []BaseName, timeline Timeline, reached record.Seq) bool {
	return slices.ContainsFunc(bases, func(b BaseName) bool { return b.From.Seq >= timeline.From.Seq && b.From.Seq < reached })
}

// Audit checks that the store lists everything needed to restore the position end from a base. An error for which
// IsDamage is true describes the first missing, cold or replaced object, and any other is a failure of the store. Audit
// updates w, which the caller keeps for the volume's next audit.
func (a *Archive) Audit(ctx context.Context, name BaseName, end TimedPos, w *Watch) error {
	listed := map[LogSegment]objstore.Object{}
	segments, err := a.visitSegments(ctx, name.From.Seq, math.MaxUint64, func(p LogSegment, o objstore.Object) {
		listed[p] = objstore.Object{Time: o.Time, Cold: o.Cold}
	})
	if err != nil {
		return err
	}
	chain := NewChains(segments).To(end.Pos, name.From.Seq)
	if i := slices.IndexFunc(chain, func(p LogSegment) bool { return listed[p].Cold }); i >= 0 {
		return ColdAsLost(fmt.Errorf("records %d to %d: %w", chain[i].From.Seq+1, chain[i].To.Seq, objstore.ErrCold))
	}
	if err := w.checkSegments(ctx, a, chain, listed, end); err != nil {
		return err
	}
	if ok, err := a.OnChain(ctx, chain, Timeline{To: end}, name); err != nil {
		return err
	} else if !ok {
		return fmt.Errorf("records between numbers %d and %d: %w", name.From.Seq+1, end.Seq, objstore.ErrMissing)
	}
	base, err := a.Base(ctx, name)
	if err != nil {
		return ColdAsLost(err)
	}
	w.noteBase(base)
	present, err := a.StoredChunks(ctx)
	if err != nil {
		return err
	}
	return ColdAsLost(present.Missing(ctx, a, base))
}

// Moments returns the restorable spans, split so that they omit the record numbers in the middle of fills. Where a span
// begins or ends at a fill, that position has no header checksum.
func (s *Overview) Moments() (list []Span) {
	for _, x := range s.Spans {
		add := func(first, last TimedPos) {
			if first.Seq <= last.Seq {
				bases := slices.DeleteFunc(slices.Clone(x.Bases), func(b BaseName) bool { return b.At.Seq < first.Seq || b.At.Seq > last.Seq })
				list = append(list, Span{First: first, Last: last, Bases: bases})
			}
		}
		first := x.First
		open := false
		for _, f := range s.Manifest.Fills {
			if open || f.Began >= x.Last.Seq || f.Ended != 0 && f.Ended <= first.Seq {
				continue
			}
			add(first, TimedPos{record.Pos{Seq: f.Began}, f.BeganAt})
			first = TimedPos{record.Pos{Seq: f.Ended}, f.EndedAt}
			open = f.Ended == 0
		}
		if !open {
			add(first, x.Last)
		}
	}
	return list
}

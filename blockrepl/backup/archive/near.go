package archive

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a reader that wants a few blocks of one moment. Does: lists only the log segments between the two bases
// around that moment, because the listings of a large archive are larger than those blocks. Goes to: the usual plan.

// rememberedMax bounds the log segments that are cached during planning, which examines the same two or three several
// times.
const rememberedMax = 3

// nearMoment is the point in time whose restore an Archive from Near is about to plan.
type nearMoment struct {
	number record.Seq // the record number to restore, or zero
	time   time.Time  // the time to restore, or zero; if both are zero, the newest state is meant

	mu         sync.Mutex      // guards remembered
	remembered []LoadedSegment // the newest last
}

// Near returns an Archive that plans the restore of a single moment with few and short listings. The moment is the
// record number, or else the time at, or else the newest state.
//
// Such a plan has not checked that the objects of its base exist, and it knows no older base. So if planning fails, or
// Plan.IsSure is false, plan the moment again with the original Archive a.
func (a *Archive) Near(number record.Seq, at time.Time) *Archive {
	near := *a
	near.near = &nearMoment{number: number, time: at}
	return &near
}

// precedes reports whether a base lies at or before the moment.
func (m *nearMoment) precedes(b BaseName) bool {
	switch {
	case m.number != 0:
		return b.At.Seq <= m.number
	case !m.time.IsZero():
		return b.Time <= m.time.UnixNano()
	}
	return true
}

// around returns the position in bases of the newest base before the moment. It returns false if there is none, or
// if the times of the bases show that a clock was wrong.
func (m *nearMoment) around(bases []BaseName, now time.Time) (int, bool) {
	found := -1
	for i, b := range bases {
		if !m.time.IsZero() && (b.Time > now.UnixNano() || i > 0 && b.Time < bases[i-1].Time) {
			return 0, false
		}
		if m.precedes(b) {
			found = i
		}
	}
	return found, found >= 0
}

// listNear fills inv with only the base before the moment a.near, and the log segments up to the next base. It returns
// false if the caller must list everything instead.
func (a *Archive) listNear(ctx context.Context, inv *Inventory) (bool, error) {
	bases, err := a.Bases(ctx)
	if err != nil {
		return false, err
	}
	if inv.Manifest.Forked || len(bases) > 0 && inv.Manifest.Abandonments.MayInclude(bases[0].At.Seq) { // the order of the bases may mislead
		return false, nil
	}
	i, ok := a.near.around(bases, time.Now())
	if !ok {
		return false, nil
	}
	base := bases[i]
	inv.Bases = []BaseName{base}
	if i == len(bases)-1 {
		inv.Segments, inv.cold, err = a.listSegmentsIn(ctx, base.From.Seq, math.MaxUint64)
		return true, err
	}
	next := bases[i+1]
	if inv.Segments, inv.cold, err = a.listSegmentsIn(ctx, base.From.Seq, next.At.Seq); err != nil {
		return false, err
	}
	// The segments belong to the volume's history if the last one does, because its checksum covers the others.
	last := slices.IndexFunc(inv.Segments, func(p LogSegment) bool { return p.To == next.At })
	if last < 0 {
		return false, nil
	}
	recs, err := a.Records(ctx, inv.Segments[last])
	if err != nil || !inv.Manifest.InHistory(recs[len(recs)-1]) {
		return false, err
	}
	inv.Manifest.Timelines = []Timeline{{From: TimedPos{base.From, base.Time}, To: TimedPos{next.At, next.Time}}}
	return true, nil
}

// records returns the records of log segment p from a small cache, or else calls read and caches the result.
func (m *nearMoment) records(ctx context.Context, p LogSegment, read func(context.Context, LogSegment) ([]*record.Record, error)) ([]*record.Record, error) {
	if recs := m.recall(p); recs != nil {
		return recs, nil
	}
	recs, err := read(ctx, p)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.remembered = append(m.remembered, LoadedSegment{p, recs})
	if len(m.remembered) > rememberedMax {
		m.remembered = slices.Delete(m.remembered, 0, 1)
	}
	return recs, nil
}

func (m *nearMoment) recall(p LogSegment) []*record.Record {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.remembered {
		if r.LogSegment == p {
			return r.Records
		}
	}
	return nil
}

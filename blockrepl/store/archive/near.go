package archive

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a reader that wants a few blocks of one moment. Does: lists only the parts between the two bases around
// that moment, because the listings of a large archive are larger than those blocks. Goes to: the usual plan.

// rememberedMax bounds the parts that planning keeps, which examines the same two or three several times.
const rememberedMax = 3

// nearMoment is the moment that an Archive is about to plan.
type nearMoment struct {
	number record.Seq // or zero
	time   time.Time  // or zero; if both are zero, the moment is the newest

	mu         sync.Mutex      // guards remembered
	remembered []loadedSegment // the newest last
}

// Near returns an Archive that plans a single moment with few and short listings. The moment is a number, or else a
// time, or else the newest.
//
// Such a plan has not checked that the objects of its base exist, and it knows no older base. So if it is refused, or
// is not sure (Plan.IsSure), plan the moment with a.
func (a *Archive) Near(number record.Seq, at time.Time) *Archive {
	near := *a
	near.near = &nearMoment{number: number, time: at}
	return &near
}

// IsSure reports whether a plan of Near ends where the usual plan would. It may not if the base is one of 0.4.0, because
// only the records before such a base show whether it lies in a fill.
func (p *Plan) IsSure() bool { return p.Base.Consistent || len(p.Manifest.Timelines) == 0 }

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

// listNear fills the parts and bases of inv for a.near, and reports whether it could.
func (a *Archive) listNear(ctx context.Context, inv *Inventory) (bool, error) {
	bases, err := a.Bases(ctx)
	if err != nil {
		return false, err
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
	// The parts are on a line if the last one is in the volume's history, because its sum covers the others.
	last := slices.IndexFunc(inv.Segments, func(p LogSegment) bool { return p.To == next.At })
	if last < 0 {
		return false, nil
	}
	recs, err := a.records(ctx, inv.Segments[last])
	if err != nil || !inv.Manifest.InHistory(recs[len(recs)-1]) {
		return false, err
	}
	inv.Manifest.Timelines = []Timeline{{From: TimedPos{base.From, base.Time}, To: TimedPos{next.At, next.Time}}}
	return true, nil
}

// records returns the records of a part, and calls read unless it has done so lately.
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
	m.remembered = append(m.remembered, loadedSegment{p, recs})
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
			return r.recs
		}
	}
	return nil
}

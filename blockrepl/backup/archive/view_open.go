package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a plan. Does: learns which of the plan's records changed which bytes, from the indexes, or from the log
// segments that have none. Goes to: view.go, which reads the volume.

// pageOverhead and segmentOverhead estimate the memory of a page and of a log segment in a View.
const (
	pageOverhead    = 48
	segmentOverhead = 192
)

// opening is a View that Plan.Open is still building.
type opening struct {
	*View
	plan      *Plan
	summaries map[LogSegment]summary // from the indexes
	indexed   int64                  // bytes of summaries
}

// Open returns the state that Restore would write, for reading at any offset. Open downloads the indexes of the plan's
// log segments, and those segments that have no index. The caller must close the view.
func (p *Plan) Open(ctx context.Context, cache *ViewCache) (*View, error) {
	a := &Archive{Store: WithRetries(p.a.Store, CommandPatience, nil), Key: p.a.Key, Volume: p.a.Volume}
	o := &opening{plan: p, summaries: map[LogSegment]summary{},
		View: &View{id: cache.views.Add(1), a: a, base: p.Base, cache: cache, size: p.Base.Size, at: TimedPos{p.Base.From, p.Base.Time}}}
	o.reader = a.openBase(p.Base)
	o.reader.cache = o.View.loadCached
	err := o.readIndexes(ctx)
	if err == nil {
		err = o.enterAll(ctx)
	}
	if errors.Is(err, errEnough) {
		err = nil
	}
	if err == nil && o.at.Seq < p.Base.At.Seq {
		err = fmt.Errorf("%w: the records of a base (full backup) end at %d, and the base needs them up to %d", ErrCorrupt, o.at.Seq, p.Base.At.Seq)
	}
	if err == nil {
		o.indexed = 0
		err = o.account()
	}
	if err != nil {
		o.Close()
		return nil, err
	}
	return o.View, nil
}

// Last returns the moment that Restore would return, and Open would show. It reads at most the plan's last log segment.
func (p *Plan) Last(ctx context.Context) (TimedPos, error) {
	if len(p.segments) == 0 {
		return TimedPos{p.Base.From, p.Base.Time}, nil
	}
	last := p.segments[len(p.segments)-1]
	if last.To.Seq <= p.End.Seq {
		return TimedPos{last.To, last.Time}, nil
	}
	recs, err := p.records(ctx, last)
	if err != nil {
		return TimedPos{}, err
	}
	at, err := p.lastIncluded(recs)
	if at.Seq == 0 {
		at = p.End
	}
	return at, err
}

// lastIncluded returns the last of a log segment's records that Restore would apply, or zero if there is none.
func (p *Plan) lastIncluded(recs []*record.Record) (last TimedPos, _ error) {
	for _, r := range recs {
		if r.Seq <= p.Base.From.Seq {
			continue
		}
		if !p.until(r.Seq, r.Time) && r.Seq > p.Base.At.Seq {
			break
		}
		if p.check != nil {
			if err := p.check(r); err != nil {
				return last, err
			}
		}
		last = TimedPos{r.Pos(), r.Time}
	}
	return last, nil
}

// readIndexes reads the summaries of the plan's log segments. It skips an index that cannot be read, because the
// segments serve as well.
func (o *opening) readIndexes(ctx context.Context) error {
	segments := o.plan.segments
	if len(segments) == 0 {
		return nil
	}
	list, err := o.a.indexes(ctx, segments[0].From.Seq, segments[len(segments)-1].To.Seq)
	if err != nil {
		return err
	}
	return prefetch(ctx, list, o.a.readIndexIfIntact, func(_ indexName, found map[LogSegment]summary) error {
		maps.Copy(o.summaries, found)
		for _, s := range found {
			o.indexed += int64(len(s))
		}
		return o.account()
	})
}

// readIndexIfIntact is like readIndex, but returns no summaries and no error for an index that cannot be read.
func (a *Archive) readIndexIfIntact(ctx context.Context, n indexName) (map[LogSegment]summary, error) {
	found, err := a.readIndex(ctx, n)
	if isUnreadable(err) {
		return nil, nil
	}
	return found, err
}

// enterAll adds the plan's log segments to the view. It spares the listing of prefetchSegments if few lack an index.
func (o *opening) enterAll(ctx context.Context) error {
	unindexed := 0
	for _, segment := range o.plan.segments {
		if _, indexed := o.summaries[segment]; !indexed {
			unindexed++
		}
	}
	if unindexed <= chunksInFlight {
		return prefetch(ctx, o.plan.segments, o.examine, o.enter)
	}
	return prefetchSegments(ctx, o.a, o.plan.segments, o.examine, o.enter)
}

// examined is a log segment's summary, and the last record of the segment that the plan includes.
type examined struct {
	summary summary
	last    TimedPos
}

// examine decides how much of a log segment the plan includes, by the same rules as Restore. It downloads the segment
// unless the index settles that.
func (o *opening) examine(ctx context.Context, segment LogSegment) (examined, error) {
	p := o.plan
	s, indexed := o.summaries[segment]
	if indexed && segment.To.Seq <= p.End.Seq && (p.check == nil || s.latest() <= p.End.Time) {
		return examined{s, TimedPos{segment.To, segment.Time}}, nil
	}
	recs, err := p.records(ctx, segment)
	if err != nil {
		return examined{}, err
	}
	last, err := p.lastIncluded(recs)
	return examined{summarize(recs), last}, err
}

// enter adds the included records of the next log segment to the view.
func (o *opening) enter(segment LogSegment, e examined) error {
	if e.last.Seq <= o.at.Seq {
		return errEnough
	}
	var beyond error
	err := e.summary.walk(segment, func(u update) {
		switch {
		case u.seq <= o.at.Seq || u.seq > e.last.Seq || u.effect == effectNone:
		case u.effect == effectResize:
			o.size = max(o.size, u.Len())
		case u.Hi > o.size:
			beyond = fmt.Errorf("record %d changes %v of a volume of %d bytes", u.seq, u.Extent, o.size)
		default:
			o.updates.add(u)
		}
	}, func(x page) { o.pages = append(o.pages, x) })
	if err := errors.Join(err, beyond); err != nil {
		return fmt.Errorf("%s: %w: %w", o.a.segmentName(segment), ErrCorrupt, err)
	}
	o.segments = append(o.segments, &viewSegment{LogSegment: segment})
	o.at = e.last
	if err := o.account(); err != nil {
		return err
	}
	if e.last.Seq < segment.To.Seq {
		return errEnough
	}
	return nil
}

// account acquires or releases shared memory, so that the view holds as much as it uses now. It returns ErrTooLarge if
// too little is left.
func (o *opening) account() error {
	used := o.indexed + o.updates.bytes + int64(len(o.pages))*pageOverhead + int64(len(o.segments))*segmentOverhead + baseMemory(o.base)
	if used < o.held {
		o.cache.maps.Release(o.held - used)
	} else if enough := o.cache.maps.TryAcquire(used - o.held); !enough {
		return fmt.Errorf("%w, because this backup lies %d records after its base (full backup); close another backup, choose a moment soon after a base, or restore the backup",
			ErrTooLarge, max(o.plan.End.Seq, o.base.From.Seq)-o.base.From.Seq)
	}
	o.held = used
	return nil
}

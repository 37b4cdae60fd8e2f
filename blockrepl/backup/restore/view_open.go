package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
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
	summaries map[archive.LogSegment]archive.Summary // from the indexes
	indexed   int64                                  // bytes of summaries
}

// Open returns the state that Restore would write, for reading at any offset. Open downloads the indexes of the plan's
// log segments, and those segments that have no index. The caller must close the view.
func (p *Plan) Open(ctx context.Context, cache *ViewCache) (*View, error) {
	a := &archive.Archive{Store: objstore.WithRetries(p.Archive.Store, objstore.CommandPatience, nil), Key: p.Archive.Key, Volume: p.Archive.Volume}
	o := &opening{plan: p, summaries: map[archive.LogSegment]archive.Summary{},
		View: &View{id: cache.views.Add(1), a: a, base: p.Base, cache: cache, size: p.Base.Size, at: archive.TimedPos{Pos: p.Base.From, Time: p.Base.Time}}}
	o.reader = a.OpenBase(p.Base)
	o.reader.Cache = o.View.loadCached
	err := o.readIndexes(ctx)
	if err == nil {
		err = o.enterAll(ctx)
	}
	if errors.Is(err, objstore.ErrEnough) {
		err = nil
	}
	if err == nil && o.at.Seq < p.Base.At.Seq {
		err = fmt.Errorf("%w: the records of a base (full backup) end at %d, and the base needs them up to %d", objstore.ErrCorrupt, o.at.Seq, p.Base.At.Seq)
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
func (p *Plan) Last(ctx context.Context) (archive.TimedPos, error) {
	if len(p.segments) == 0 {
		return archive.TimedPos{Pos: p.Base.From, Time: p.Base.Time}, nil
	}
	last := p.segments[len(p.segments)-1]
	if last.To.Seq <= p.End.Seq {
		return archive.TimedPos{Pos: last.To, Time: last.Time}, nil
	}
	recs, err := p.records(ctx, last)
	if err != nil {
		return archive.TimedPos{}, err
	}
	at, err := p.lastIncluded(recs)
	if at.Seq == 0 {
		at = p.End
	}
	return at, err
}

// lastIncluded returns the last of a log segment's records that Restore would apply, or zero if there is none.
func (p *Plan) lastIncluded(recs []*record.Record) (last archive.TimedPos, _ error) {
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
		last = archive.TimedPos{Pos: r.Pos(), Time: r.Time}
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
	list, err := o.a.Indexes(ctx, segments[0].From.Seq, segments[len(segments)-1].To.Seq)
	if err != nil {
		return err
	}
	return objstore.Prefetch(ctx, list, o.a.ReadIndexIfIntact, func(_ archive.IndexName, found map[archive.LogSegment]archive.Summary) error {
		maps.Copy(o.summaries, found)
		for _, s := range found {
			o.indexed += int64(len(s))
		}
		return o.account()
	})
}

// enterAll adds the plan's log segments to the view. It spares the listing of archive.PrefetchSegments if few lack an index.
func (o *opening) enterAll(ctx context.Context) error {
	unindexed := 0
	for _, segment := range o.plan.segments {
		if _, indexed := o.summaries[segment]; !indexed {
			unindexed++
		}
	}
	if unindexed <= objstore.ChunksInFlight {
		return objstore.Prefetch(ctx, o.plan.segments, o.examine, o.enter)
	}
	return archive.PrefetchSegments(ctx, o.a, o.plan.segments, o.examine, o.enter)
}

// examined is a log segment's summary, and the last record of the segment that the plan includes.
type examined struct {
	summary archive.Summary
	last    archive.TimedPos
}

// examine decides how much of a log segment the plan includes, by the same rules as Restore. It downloads the segment
// unless the index settles that.
func (o *opening) examine(ctx context.Context, segment archive.LogSegment) (examined, error) {
	p := o.plan
	s, indexed := o.summaries[segment]
	if indexed && segment.To.Seq <= p.End.Seq && (p.check == nil || s.Latest() <= p.End.Time) {
		return examined{s, archive.TimedPos{Pos: segment.To, Time: segment.Time}}, nil
	}
	recs, err := p.records(ctx, segment)
	if err != nil {
		return examined{}, err
	}
	last, err := p.lastIncluded(recs)
	return examined{archive.Summarize(recs), last}, err
}

// enter adds the included records of the next log segment to the view.
func (o *opening) enter(segment archive.LogSegment, e examined) error {
	if e.last.Seq <= o.at.Seq {
		return objstore.ErrEnough
	}
	var beyond error
	err := e.summary.Walk(segment, func(u archive.Update) {
		switch {
		case u.Seq <= o.at.Seq || u.Seq > e.last.Seq || u.Effect == archive.EffectNone:
		case u.Effect == archive.EffectResize:
			o.size = max(o.size, u.Len())
		case u.Hi > o.size:
			beyond = fmt.Errorf("record %d changes %v of a volume of %d bytes", u.Seq, u.Extent, o.size)
		default:
			o.updates.Add(u)
		}
	}, func(x archive.SegmentPage) { o.pages = append(o.pages, x) })
	if err := errors.Join(err, beyond); err != nil {
		return fmt.Errorf("%s: %w: %w", o.a.SegmentName(segment), objstore.ErrCorrupt, err)
	}
	o.segments = append(o.segments, &archive.PagedSegment{LogSegment: segment})
	o.at = e.last
	if err := o.account(); err != nil {
		return err
	}
	if e.last.Seq < segment.To.Seq {
		return objstore.ErrEnough
	}
	return nil
}

// account acquires or releases shared memory, so that the view holds as much as it uses now. It returns ErrTooLarge if
// too little is left.
func (o *opening) account() error {
	used := o.indexed + o.updates.Bytes + int64(len(o.pages))*pageOverhead + int64(len(o.segments))*segmentOverhead + baseMemory(o.base)
	if used < o.HeldBytes {
		o.cache.maps.Release(o.HeldBytes - used)
	} else if enough := o.cache.maps.TryAcquire(used - o.HeldBytes); !enough {
		return fmt.Errorf("%w, because this backup lies %d records after its base (full backup); close another backup, choose a moment soon after a base, or restore the backup",
			ErrTooLarge, max(o.plan.End.Seq, o.base.From.Seq)-o.base.From.Seq)
	}
	o.HeldBytes = used
	return nil
}

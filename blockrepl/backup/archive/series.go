package archive

import (
	"bytes"
	"context"
	"crypto/subtle"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore with snapshots. Does: takes a volume from one archived state to the next, and reads and writes
// only their differences. Goes to: the volume's content.
//
// Each stage ends with the bytes that a restore of its plan alone would write. Two stages with the same base differ only
// by records. Otherwise the content is first made equal to the later base, in the blocks in which the bases differ or
// that the earlier stage's records have changed.

// Stage is one state of a Series.
type Stage struct {
	*Plan
	Snapshot Snapshot // zero for the state in which the restored volume stays
	last     TimedPos // the last record of the state
	// between holds the log segments from the stage before to this one. It is nil if the archive lacks some of them.
	between []LogSegment
	// unchecked is set if a later stage has another base. Only the last base is checked against its digests, because
	// that reads the whole content.
	unchecked bool
}

// Series holds states of one volume, in the order of their record numbers.
type Series []*Stage

// With returns the series with a further stage. The plan must then be used only to restore.
func (s Series) With(ctx context.Context, p *Plan, snapshot Snapshot) (_ Series, err error) {
	next := &Stage{Plan: p, Snapshot: snapshot}
	exact := *p
	exact.End = TimedPos{p.Base.At, p.Base.Time} // makes Last read the records, because p.End may lack its checksum
	if n := len(p.segments); n > 0 && p.segments[n-1].From.Seq > exact.End.Seq {
		exact.End = TimedPos{p.segments[n-1].From, p.End.Time}
	}
	if next.last, err = exact.Last(ctx); err != nil {
		return s, err
	}
	if n := len(s); n > 0 && len(p.chain) > 0 && p.chain[0].From.Seq <= s[n-1].last.Seq {
		next.between = segmentsWithin(p.chain, s[n-1].last.Seq, next.last.Seq)
	}
	for _, earlier := range s {
		earlier.unchecked = !earlier.sharesBase(next)
	}
	p.chain, p.read = nil, nil // a series may have a thousand plans
	return append(s, next), nil
}

// segmentsWithin returns the log segments that hold any of the records (after, through]. The result is never nil.
func segmentsWithin(list []LogSegment, after, through record.Seq) []LogSegment {
	within := []LogSegment{}
	for _, segment := range list {
		if max(segment.From.Seq, after) < min(segment.To.Seq, through) {
			within = append(within, segment)
		}
	}
	return within
}

// sharesBase reports whether two stages begin with the same base.
func (s *Stage) sharesBase(o *Stage) bool {
	return s.a.Volume == o.a.Volume && s.Base.BaseName == o.Base.BaseName
}

// Advance changes content, which holds exactly the earlier stage from, into stage s, and returns the moment reached.
// Resize must ignore a size that the content has already.
func (s *Stage) Advance(ctx context.Context, from *Stage, content Content) (TimedPos, error) {
	s.a.Store = WithRetries(s.a.Store, workPatience, s.Waits)
	start := from.last
	if !s.sharesBase(from) || start.Seq > s.last.Seq {
		if err := s.patchBase(ctx, from, content); err != nil {
			return TimedPos{}, err
		}
		start = TimedPos{s.Base.From, s.Base.Time}
	}
	// The content stands in for a base at start. Restore checks that the first record follows that position.
	rest := *s.Plan
	rest.Base = &Base{BaseName: BaseName{From: start.Pos, At: s.Base.At, Time: start.Time}, Size: content.Size()}
	rest.segments = segmentsWithin(s.segments, start.Seq, s.last.Seq)
	return rest.Restore(ctx, content, func(int) {})
}

// patchBase changes content, which holds the stage from, into the base of s.
func (s *Stage) patchBase(ctx context.Context, from *Stage, content Content) error {
	changed := newBlockSet(s.Base.Size)
	if err := s.baseChanges(ctx, from, func(u update) { changed.add(u.Extent) }); err != nil {
		return err
	}
	if err := from.ownUpdates(ctx, func(u update) { changed.add(u.Extent) }); err != nil {
		return err
	}
	sparing := &sparingContent{Content: content, ctx: ctx}
	everyLayer := kinship{layers: len(s.Base.Layers) + 1, changed: changed}
	if err := (&Patcher{To: sparing}).patch(ctx, s.Plan, 0, everyLayer, func(int64) {}); err != nil {
		return err
	}
	if err := sparing.flush(); err != nil || s.unchecked {
		return err
	}
	return s.checkBase(ctx, content)
}

// checkBase compares content with the stored digests of the stage's base, if it has any (rule E4).
func (s *Stage) checkBase(ctx context.Context, content Content) error {
	check, err := s.a.newDigestCheck(ctx, s.Base)
	if err != nil || check.want == nil {
		return err
	}
	data := dataFinder{to: content}
	buf := make([]byte, ChunkBytes)
	for off := int64(0); off < s.Base.Size; {
		lo, err := data.firstIn(ctx, record.Extent{Lo: off, Hi: s.Base.Size})
		if err != nil {
			return err
		}
		if lo == s.Base.Size {
			break
		}
		x := chunkExtent(lo/ChunkBytes, s.Base.Size)
		zero, err := content.Read(ctx, buf[:x.Len()], x.Lo)
		if err == nil && !zero {
			err = check.add(x, buf[:x.Len()])
		}
		if err != nil {
			return err
		}
		off = x.Hi
	}
	return check.finish()
}

// baseChanges visits the extents of the base of s that the base of from does not take from the same bytes of the same
// object. It reads only the indexes. A nil from stands for an empty volume.
func (s *Stage) baseChanges(ctx context.Context, from *Stage, visit func(update)) error {
	whole := record.Extent{Hi: s.Base.Size}
	earlier := s.a.openBase(new(Base))
	if from != nil {
		earlier = from.a.openBase(from.Base)
	}
	next, stop := iter.Pull2(earlier.pieces(ctx, whole))
	defer stop()
	var old piece
	for x, err := range s.a.openBase(s.Base).pieces(ctx, whole) {
		for lo := x.Lo; err == nil && lo < x.Hi; lo = min(x.Hi, old.Hi) {
			if old.Hi <= lo {
				var more bool
				old, err, more = next()
				if !more { // the earlier base is smaller
					old = piece{Extent: record.Extent{Lo: lo, Hi: whole.Hi}}
				}
			}
			if err == nil && !sameBytes(x, old) {
				visit(update{Extent: record.Extent{Lo: lo, Hi: min(x.Hi, old.Hi)}, effect: x.effect()})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sameBytes reports whether two pieces certainly agree where they overlap.
func sameBytes(a, b piece) bool {
	if a.pack == nil || b.pack == nil {
		return a.pack == b.pack
	}
	return a.pack.sum == b.pack.sum && a.at-a.Lo == b.at-b.Lo
}

func (x piece) effect() effect {
	if x.pack == nil {
		return effectZero
	}
	return effectWrite
}

// ownUpdates visits the changes between the stage's base and its state.
func (s *Stage) ownUpdates(ctx context.Context, visit func(update)) error {
	return s.a.visitUpdates(ctx, s.segments, s.Base.From.Seq, s.last.Seq, visit)
}

// visitUpdates visits, in any order, the changes of content among the records (after, through] of some log segments. It
// downloads only the segments that have no index.
func (a *Archive) visitUpdates(ctx context.Context, segments []LogSegment, after, through record.Seq, visit func(update)) error {
	segments = segmentsWithin(segments, after, through)
	if len(segments) == 0 {
		return nil
	}
	done := map[LogSegment]bool{}
	walk := func(segment LogSegment, s summary) error {
		done[segment] = true
		return s.walk(segment, func(u update) {
			if after < u.seq && u.seq <= through && (u.effect == effectWrite || u.effect == effectZero) {
				visit(u)
			}
		}, func(page) {})
	}
	indexes, err := a.indexes(ctx, after, through)
	if err != nil {
		return err
	}
	err = prefetch(ctx, indexes, a.readIndexIfIntact, func(_ indexName, found map[LogSegment]summary) (err error) {
		for _, segment := range segments {
			if s, ok := found[segment]; ok && err == nil {
				err = walk(segment, s)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	rest := slices.DeleteFunc(segments, func(segment LogSegment) bool { return done[segment] })
	return prefetchSegments(ctx, a, rest, a.records, func(segment LogSegment, recs []*record.Record) error { return walk(segment, summarize(recs)) })
}

// sparingContent leaves out the writes of blocks that the content holds already, because a snapshot would keep a second
// copy of each. It collects the writes, since a read waits for all writes before it. Its changes must not overlap.
type sparingContent struct {
	Content
	ctx     context.Context
	pending []written
	bytes   int // in pending; less than 2*ChunkBytes
}

func (c *sparingContent) Write(p []byte, off int64) error {
	c.pending = append(c.pending, written{off, bytes.Clone(p)})
	c.bytes += len(p)
	if c.bytes < ChunkBytes {
		return nil
	}
	return c.flush()
}

func (c *sparingContent) flush() error {
	var needed []written
	for _, w := range c.pending {
		difference := make([]byte, len(w.data))
		zero, err := c.Read(c.ctx, difference, w.off)
		if err != nil {
			return err
		}
		if zero {
			clear(difference)
		}
		subtle.XORBytes(difference, difference, w.data)
		for x, same := range blockRuns(difference, w.off) {
			if !same {
				needed = append(needed, written{x.Lo, w.data[x.Lo-w.off : x.Hi-w.off]})
			}
		}
	}
	c.pending, c.bytes = nil, 0
	for _, w := range needed {
		if err := c.Content.Write(w.data, w.off); err != nil {
			return err
		}
	}
	return nil
}

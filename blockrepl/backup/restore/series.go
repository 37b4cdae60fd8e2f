package restore

import (
	"bytes"
	"context"
	"iter"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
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
	Snapshot archive.Snapshot // zero for the state in which the restored volume stays
	last     archive.TimedPos // the last record of the state
	// between holds the log segments from the stage before to this one. It is nil if the archive lacks some of them.
	between []archive.LogSegment
	// unchecked is set if a later stage has another base. Only the last base is checked against its digests, because
	// that reads the whole content.
	unchecked bool
}

// Series holds states of one volume, in the order of their record numbers.
type Series []*Stage

// With returns the series with a further stage. The plan must then be used only to restore.
func (s Series) With(ctx context.Context, p *Plan, snapshot archive.Snapshot) (_ Series, err error) {
	next := &Stage{Plan: p, Snapshot: snapshot}
	exact := *p
	exact.End = archive.TimedPos{Pos: p.Base.At, Time: p.Base.Time} // makes Last read the records, because p.End may lack its checksum
	if n := len(p.segments); n > 0 && p.segments[n-1].From.Seq > exact.End.Seq {
		exact.End = archive.TimedPos{Pos: p.segments[n-1].From, Time: p.End.Time}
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
func segmentsWithin(list []archive.LogSegment, after, through record.Seq) []archive.LogSegment {
	within := []archive.LogSegment{}
	for _, segment := range list {
		if max(segment.From.Seq, after) < min(segment.To.Seq, through) {
			within = append(within, segment)
		}
	}
	return within
}

// sharesBase reports whether two stages begin with the same base.
func (s *Stage) sharesBase(o *Stage) bool {
	return s.Archive.Volume == o.Archive.Volume && s.Base.BaseName == o.Base.BaseName
}

// Advance changes content, which holds exactly the earlier stage from, into stage s, and returns the moment reached.
func (s *Stage) Advance(ctx context.Context, from *Stage, content Content) (archive.TimedPos, error) {
	s.Archive.Store = objstore.WithRetries(s.Archive.Store, objstore.WorkPatience, s.Waits)
	start := from.last
	if !s.sharesBase(from) || start.Seq > s.last.Seq {
		if err := s.patchBase(ctx, from, content); err != nil {
			return archive.TimedPos{}, err
		}
		start = archive.TimedPos{Pos: s.Base.From, Time: s.Base.Time}
	}
	// The content stands in for a base at start. Restore checks that the first record follows that position.
	rest := *s.Plan
	rest.Base = &archive.Base{BaseName: archive.BaseName{From: start.Pos, At: s.Base.At, Time: start.Time}, Size: content.Size()}
	rest.segments = segmentsWithin(s.segments, start.Seq, s.last.Seq)
	return rest.Restore(ctx, content, func(int) {})
}

// patchBase changes content, which holds the stage from, into the base of s.
func (s *Stage) patchBase(ctx context.Context, from *Stage, content Content) error {
	changed := archive.NewBlockSet(s.Base.Size)
	if err := s.baseChanges(ctx, from, func(u archive.Update) { changed.Add(u.Extent) }); err != nil {
		return err
	}
	if err := from.ownUpdates(ctx, func(u archive.Update) { changed.Add(u.Extent) }); err != nil {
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
	check, err := newDigestCheck(ctx, s.Archive, s.Base)
	if err != nil || check.want == nil {
		return err
	}
	data := dataFinder{to: content}
	buf := make([]byte, archive.ChunkBytes)
	for off := int64(0); off < s.Base.Size; {
		lo, err := data.firstIn(ctx, record.Extent{Lo: off, Hi: s.Base.Size})
		if err != nil {
			return err
		}
		if lo == s.Base.Size {
			break
		}
		x := archive.ChunkExtent(lo/archive.ChunkBytes, s.Base.Size)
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
func (s *Stage) baseChanges(ctx context.Context, from *Stage, visit func(archive.Update)) error {
	whole := record.Extent{Hi: s.Base.Size}
	earlier := s.Archive.OpenBase(new(archive.Base))
	if from != nil {
		earlier = from.Archive.OpenBase(from.Base)
	}
	next, stop := iter.Pull2(earlier.Pieces(ctx, whole))
	defer stop()
	var old archive.Piece
	for x, err := range s.Archive.OpenBase(s.Base).Pieces(ctx, whole) {
		for lo := x.Lo; err == nil && lo < x.Hi; lo = min(x.Hi, old.Hi) {
			if old.Hi <= lo {
				var more bool
				old, err, more = next()
				if !more { // the earlier base is smaller
					old = archive.Piece{Extent: record.Extent{Lo: lo, Hi: whole.Hi}}
				}
			}
			if err == nil && !sameBytes(x, old) {
				visit(archive.Update{Extent: record.Extent{Lo: lo, Hi: min(x.Hi, old.Hi)}, Effect: x.Effect()})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sameBytes reports whether two pieces certainly agree where they overlap.
func sameBytes(a, b archive.Piece) bool {
	if a.Pack == nil || b.Pack == nil {
		return a.Pack == b.Pack
	}
	return a.Pack.Sum == b.Pack.Sum && a.At-a.Lo == b.At-b.Lo
}

// ownUpdates visits the changes between the stage's base and its state.
func (s *Stage) ownUpdates(ctx context.Context, visit func(archive.Update)) error {
	return visitUpdates(ctx, s.Archive, s.segments, s.Base.From.Seq, s.last.Seq, visit)
}

// visitUpdates visits, in any order, the changes of content among the records (after, through] of some log segments. It
// downloads only the segments that have no index.
func visitUpdates(ctx context.Context, a *archive.Archive, segments []archive.LogSegment, after, through record.Seq, visit func(archive.Update)) error {
	segments = segmentsWithin(segments, after, through)
	if len(segments) == 0 {
		return nil
	}
	done := map[archive.LogSegment]bool{}
	walk := func(segment archive.LogSegment, s archive.Summary) error {
		done[segment] = true
		return s.Walk(segment, func(u archive.Update) {
			if after < u.Seq && u.Seq <= through && (u.Effect == archive.EffectWrite || u.Effect == archive.EffectZero) {
				visit(u)
			}
		}, func(archive.SegmentPage) {})
	}
	indexes, err := a.Indexes(ctx, after, through)
	if err != nil {
		return err
	}
	err = objstore.Prefetch(ctx, indexes, a.ReadIndexIfIntact, func(_ archive.IndexName, found map[archive.LogSegment]archive.Summary) (err error) {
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
	rest := slices.DeleteFunc(segments, func(segment archive.LogSegment) bool { return done[segment] })
	return archive.PrefetchSegments(ctx, a, rest, a.Records, func(segment archive.LogSegment, recs []*record.Record) error {
		return walk(segment, archive.Summarize(recs))
	})
}

// sparingContent leaves out the writes of blocks that the content holds already, because a snapshot would keep a second
// copy of each. It collects the writes, since a read waits for all writes before it. Its changes must not overlap.
type sparingContent struct {
	Content
	ctx     context.Context
	pending []archive.Payload
	bytes   int // in pending; less than 2*ChunkBytes
}

func (c *sparingContent) Write(p []byte, off int64) error {
	c.pending = append(c.pending, archive.Payload{Off: off, Data: bytes.Clone(p)})
	c.bytes += len(p)
	if c.bytes < archive.ChunkBytes {
		return nil
	}
	return c.flush()
}

func (c *sparingContent) flush() error {
	var needed []archive.Payload
	for _, w := range c.pending {
		has := make([]byte, len(w.Data))
		zero, err := c.Read(c.ctx, has, w.Off)
		if err != nil {
			return err
		}
		if zero {
			clear(has)
		}
		for x, same := range blockrun.Equal(w.Data, has, w.Off, archive.BlockBytes) {
			if !same {
				needed = append(needed, archive.Payload{Off: x.Lo, Data: w.Data[x.Lo-w.Off : x.Hi-w.Off]})
			}
		}
	}
	c.pending, c.bytes = nil, 0
	for _, w := range needed {
		if err := c.Content.Write(w.Data, w.Off); err != nil {
			return err
		}
	}
	return nil
}

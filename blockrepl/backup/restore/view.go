package restore

import (
	"context"
	"fmt"
	"sort"

	"golang.org/x/sync/errgroup"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client that looks into a backup. Does: reads each byte from the last record that wrote it, or else from
// the base, and downloads nothing else. Goes to: the client.

// piecesInFlight bounds the pieces of one read that are fetched side by side.
const piecesInFlight = 16

// View reads an archived volume as it was at one moment, without restoring it. Its methods but Close are safe for
// concurrent use. A read that needs a damaged or deleted object returns an error for which IsDamage is true.
type View struct {
	id        uint64 // identifies the view's items in the cache
	a         *archive.Archive
	base      *archive.Base
	reader    *archive.BaseReader // reads base
	cache     *ViewCache
	HeldBytes int64 // the bytes that the view has acquired from cache.maps

	size     int64
	at       archive.TimedPos
	updates  archive.UpdateMap
	segments []*archive.PagedSegment // ascending
	pages    []archive.SegmentPage   // the pages of all segments, ascending
}

// Size returns the size that the volume had, in bytes.
func (v *View) Size() int64 { return v.size }

// Grow adds zeroes up to that size. Call it before the first read.
func (v *View) Grow(size int64) { v.size = max(v.size, size) }

// At returns the position and time of the last record that the view includes.
func (v *View) At() archive.TimedPos { return v.at }

// Close returns the view's memory to the cache. Reads that are under way still succeed.
func (v *View) Close() {
	v.cache.forget(v)
	v.cache.maps.Release(v.HeldBytes)
	v.HeldBytes = 0
}

func (v *View) checkRange(off, n int64) error {
	if off < 0 || n < 0 || n > v.size-off {
		return fmt.Errorf("%d bytes at %d lie outside a volume of %d bytes", n, off, v.size)
	}
	return nil
}

// ReadAt fills p with the bytes at off.
func (v *View) ReadAt(ctx context.Context, p []byte, off int64) error {
	if err := v.checkRange(off, int64(len(p))); err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(piecesInFlight)
	for lo, end := off, off+int64(len(p)); lo < end; lo = archive.RegionEnd(lo) {
		for _, piece := range v.updates.Latest(record.Extent{Lo: lo, Hi: min(end, archive.RegionEnd(lo))}) {
			into := p[piece.Lo-off : piece.Hi-off]
			switch piece.Effect {
			case archive.EffectZero:
				clear(into)
			case archive.EffectWrite:
				all.Go(func() error { return v.readWritten(ctx, into, piece) })
			default:
				all.Go(func() error { return v.readBase(ctx, into, piece.Lo) })
			}
		}
	}
	return all.Wait()
}

// Data returns the ascending extents of x that may hold data. All other bytes in [x.Lo, end) are zeroes. end lies before
// x.Hi if Data stops early, which it does soon after limit extents.
func (v *View) Data(ctx context.Context, x record.Extent, limit int) (data []record.Extent, end int64, err error) {
	if err := v.checkRange(x.Lo, x.Len()); err != nil {
		return nil, 0, err
	}
	add := func(y record.Extent) {
		if n := len(data); n > 0 && data[n-1].Hi == y.Lo {
			data[n-1].Hi = y.Hi
		} else {
			data = append(data, y)
		}
	}
	for end = x.Lo; end < x.Hi && len(data) < limit; end = min(x.Hi, archive.RegionEnd(end)) {
		if err := v.regionData(ctx, record.Extent{Lo: end, Hi: min(x.Hi, archive.RegionEnd(end))}, add); err != nil {
			return nil, 0, err
		}
	}
	return data, end, nil
}

// regionData passes to add the ascending extents of x that may hold data. x must lie in one region (see regionBytes).
// The base is walked once for all of x, because each walk begins anew in every layer.
func (v *View) regionData(ctx context.Context, x record.Extent, add func(record.Extent)) error {
	var inBase []record.Extent
	if err := v.baseData(ctx, x, func(y record.Extent) { inBase = append(inBase, y) }); err != nil {
		return err
	}
	for _, piece := range v.updates.Latest(x) {
		for len(inBase) > 0 && inBase[0].Hi <= piece.Lo {
			inBase = inBase[1:]
		}
		switch piece.Effect {
		case archive.EffectWrite:
			add(piece.Extent)
		case archive.EffectNone:
			for i := 0; i < len(inBase) && inBase[i].Lo < piece.Hi; i++ {
				add(record.Extent{Lo: max(inBase[i].Lo, piece.Lo), Hi: min(inBase[i].Hi, piece.Hi)})
			}
		}
	}
	return nil
}

// readWritten fills p with the bytes that record piece.seq wrote to the extent of piece.
func (v *View) readWritten(ctx context.Context, p []byte, piece archive.Update) error {
	x := v.pages[sort.Search(len(v.pages), func(i int) bool { return v.pages[i].First > piece.Seq })-1]
	segment := v.segments[sort.Search(len(v.segments), func(i int) bool { return v.segments[i].To.Seq >= piece.Seq })]
	list, err := fetch(ctx, v, x.First, int64(x.Bytes)+int64(x.PlainBytes), func(ctx context.Context) ([]archive.Payload, error) { return v.a.LoadPage(ctx, segment, x) })
	if err != nil {
		return err
	}
	i := int(piece.Seq - x.First)
	if i >= len(list) || piece.Lo < list[i].Off || piece.Hi > list[i].Off+int64(len(list[i].Data)) {
		return fmt.Errorf("%s: %w: its index says that record %d wrote %v", v.a.SegmentName(segment.LogSegment), objstore.ErrCorrupt, piece.Seq, piece.Extent)
	}
	copy(p, list[i].Data[piece.Lo-list[i].Off:])
	return nil
}

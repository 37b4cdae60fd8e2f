package archive

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"sort"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sync/errgroup"
)

// Comes from: a client that looks into a backup. Does: reads each byte from the last record that wrote it, or else from
// the base, and downloads nothing else. Goes to: the client.

// piecesInFlight bounds the pieces of one read that are fetched side by side.
const piecesInFlight = 16

// View reads an archived volume as it was at one moment, without restoring it. Its methods but Close are safe for
// concurrent use. A read that needs a damaged or deleted object returns an error for which IsDamage is true.
type View struct {
	id     uint64 // identifies the view's items in the cache
	a      *Archive
	base   *Base
	reader *baseReader // reads base
	cache  *ViewCache
	held   int64 // the bytes that the view has acquired from cache.maps

	size     int64
	at       TimedPos
	updates  updateMap
	segments []*viewSegment // ascending
	pages    []page         // the pages of all segments, ascending
}

// viewSegment is a segment whose pages a View may read.
type viewSegment struct {
	LogSegment
	salt atomic.Pointer[[saltBytes]byte] // from the header of an encrypted segment, once that has been read
}

// Size returns the size that the volume had, in bytes.
func (v *View) Size() int64 { return v.size }

// Grow adds zeroes up to that size. Call it before the first read.
func (v *View) Grow(size int64) { v.size = max(v.size, size) }

// At returns the position and time of the last record that the view includes.
func (v *View) At() TimedPos { return v.at }

// Close returns the view's memory to the cache. Reads that are under way still succeed.
func (v *View) Close() {
	v.cache.forget(v)
	v.cache.maps.Release(v.held)
	v.held = 0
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
	for lo, end := off, off+int64(len(p)); lo < end; lo = regionEnd(lo) {
		for _, piece := range v.updates.latest(record.Extent{Lo: lo, Hi: min(end, regionEnd(lo))}) {
			into := p[piece.Lo-off : piece.Hi-off]
			switch piece.effect {
			case effectZero:
				clear(into)
			case effectWrite:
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
	for end = x.Lo; end < x.Hi && len(data) < limit; end = min(x.Hi, regionEnd(end)) {
		if err := v.regionData(ctx, record.Extent{Lo: end, Hi: min(x.Hi, regionEnd(end))}, add); err != nil {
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
	for _, piece := range v.updates.latest(x) {
		for len(inBase) > 0 && inBase[0].Hi <= piece.Lo {
			inBase = inBase[1:]
		}
		switch piece.effect {
		case effectWrite:
			add(piece.Extent)
		case effectNone:
			for i := 0; i < len(inBase) && inBase[i].Lo < piece.Hi; i++ {
				add(record.Extent{Lo: max(inBase[i].Lo, piece.Lo), Hi: min(inBase[i].Hi, piece.Hi)})
			}
		}
	}
	return nil
}

// written is the uncompressed payload of a record, which is empty unless the record is a write.
type written struct {
	off  int64
	data []byte
}

// readWritten fills p with the bytes that record piece.seq wrote to the extent of piece.
func (v *View) readWritten(ctx context.Context, p []byte, piece update) error {
	x := v.pages[sort.Search(len(v.pages), func(i int) bool { return v.pages[i].first > piece.seq })-1]
	segment := v.segments[sort.Search(len(v.segments), func(i int) bool { return v.segments[i].To.Seq >= piece.seq })]
	list, err := fetch(ctx, v, x.first, int64(x.bytes)+int64(x.plainBytes), func(ctx context.Context) ([]written, error) { return v.a.loadPage(ctx, segment, x) })
	if err != nil {
		return err
	}
	i := int(piece.seq - x.first)
	if i >= len(list) || piece.Lo < list[i].off || piece.Hi > list[i].off+int64(len(list[i].data)) {
		return fmt.Errorf("%s: %w: its index says that record %d wrote %v", v.a.segmentName(segment.LogSegment), ErrCorrupt, piece.seq, piece.Extent)
	}
	copy(p, list[i].data[piece.Lo-list[i].off:])
	return nil
}

// loadPage downloads and decodes a page. It fetches a damaged page a second time, in case the damage occurred in transit.
func (a *Archive) loadPage(ctx context.Context, segment *viewSegment, x page) ([]written, error) {
	name := a.segmentName(segment.LogSegment)
	for range 2 {
		b, err := a.Store.GetRange(ctx, name, frameHeader+int64(x.off), int(x.bytes))
		if err == nil && a.Key != nil {
			err = a.decrypt(ctx, segment, b, int(x.off))
		}
		if err != nil {
			return nil, err
		}
		if sum := sha256.Sum256(b); pageSum(sum[:]) != x.sum {
			segment.salt.Store(nil)
			continue
		}
		list, err := decodePage(b, x)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		return list, nil
	}
	return nil, fmt.Errorf("%s: %w: the checksum of the records from number %d on is wrong", name, ErrCorrupt, x.first)
}

// decrypt decrypts in place the bytes at off in a log segment's content. It does not authenticate them: the checksum of
// their page does that.
func (a *Archive) decrypt(ctx context.Context, segment *viewSegment, b []byte, off int) error {
	salt := segment.salt.Load()
	if salt == nil {
		read, err := a.Store.GetRange(ctx, a.segmentName(segment.LogSegment), frameHeader-saltBytes, saltBytes)
		if err != nil {
			return err
		}
		salt = (*[saltBytes]byte)(read)
		segment.salt.Store(salt)
	}
	// GCM encrypts in counter mode, and counts the blocks of the content from 2 (NIST SP 800-38D, section 7.1).
	counter := binary.BigEndian.AppendUint32(append([]byte(nil), zeroNonce[:]...), uint32(2+off/aes.BlockSize))
	stream := cipher.NewCTR(a.Key.block(salt[:]), counter)
	skipped := make([]byte, off%aes.BlockSize)
	stream.XORKeyStream(skipped, skipped)
	stream.XORKeyStream(b, b)
	return nil
}

func decodePage(b []byte, x page) (list []written, err error) {
	for plain := int64(0); len(b) > 0; {
		var r *record.Record
		if r, b, err = record.DecodeNext(b); err != nil {
			return nil, err
		}
		w := written{off: r.Offset}
		if r.Kind == record.KindWrite {
			plain += r.Length
		}
		if r.Seq != x.first+record.Seq(len(list)) || plain > int64(x.plainBytes) {
			return nil, fmt.Errorf("%w: record %d does not match its index", ErrCorrupt, r.Seq)
		}
		if r.Kind == record.KindWrite {
			if w.data, err = r.Payload(nil); err != nil {
				return nil, err
			}
		}
		list = append(list, w)
	}
	return list, nil
}

package archive

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sort"
	"sync"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a base of either version. Does: finds the layer that holds each byte, and fetches only the pages and packs
// under a range. Goes to: restores, standbys, and readers of an open backup.

// pageMemory estimates the bytes of a decoded page.
const pageMemory = 256 << 10

// baseReader reads any range of a base (full backup). It is safe for concurrent use.
type baseReader struct {
	a      *Archive
	size   int64
	layers []layer
	listed []pageRef // for a base of version 1, the directory of its only layer
	cache  Cache     // keeps the downloads; nil for a reader that passes through the base once
}

// Cache returns what load returns, or has returned for the same key. bytes estimates the size of the result.
type Cache func(ctx context.Context, key any, bytes int64, load func(context.Context) (any, error)) (any, error)

// loadOnce returns what load returns, through r's cache if it has one. key identifies the result, and bytes
// estimates its size.
func loadOnce[T any](ctx context.Context, r *baseReader, key any, bytes int64, load func(context.Context) (T, error)) (T, error) {
	if r.cache == nil {
		return load(ctx)
	}
	loaded, err := r.cache(ctx, key, bytes, func(ctx context.Context) (any, error) { return load(ctx) })
	value, _ := loaded.(T) // zero after an error
	return value, err
}

// The keys under which a view caches a layer's directory and its pages. The key of a pack is its plain Sum.
type (
	directoryKey Sum
	layerPageKey Sum
)

func (a *Archive) openBase(b *Base) *baseReader {
	r := &baseReader{a: a, size: b.Size, layers: b.Layers}
	for chunks := range slices.Chunk(b.chunks, pagePacks) {
		x := record.Extent{Lo: chunks[0].index * ChunkBytes, Hi: chunkExtent(chunks[len(chunks)-1].index, b.Size).Hi}
		r.listed = append(r.listed, pageRef{Extent: x, chunks: chunks})
	}
	if r.listed != nil {
		r.layers = []layer{{Number: b.From.Seq}}
	}
	return r
}

// piece is an extent of the volume whose content comes from a single layer of a base.
type piece struct {
	record.Extent
	layer int   // the layer's index in the base; 0 for a hole in all layers
	pack  *pack // nil for zeroes
	at    int64 // offset in the pack's object
}

// pieces yields the pieces that make up a range of the base, in ascending order and without gaps.
func (r *baseReader) pieces(ctx context.Context, within record.Extent) iter.Seq2[piece, error] {
	within.Hi = min(within.Hi, r.size)
	return func(yield func(piece, error) bool) {
		if within.Lo >= within.Hi {
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		w := &layerWalk{r: r, end: within.Hi, yield: yield}
		defer w.ahead.Wait()
		defer cancel()
		err := prefetch(ctx, r.layers, func(ctx context.Context, l layer) (c *cursor, err error) {
			c = new(cursor)
			if c.pages, err = r.directory(ctx, l); err == nil {
				err = c.load(ctx, r, within)
			}
			return c, err
		}, func(_ layer, c *cursor) error {
			w.cursors = append(w.cursors, c)
			return nil
		})
		if err == nil {
			err = w.resolve(ctx, len(r.layers)-1, within)
		}
		if err != nil && !errors.Is(err, errEnough) {
			yield(piece{}, err)
		}
	}
}

func (r *baseReader) directory(ctx context.Context, l layer) ([]pageRef, error) {
	if r.listed != nil {
		return r.listed, nil
	}
	bytes := (l.Data/(pageRuns*blockBytes) + 1) * int64(2*pageRefBytes) // if all its blocks are scattered
	return loadOnce(ctx, r, directoryKey(l.Directory), min(bytes, ChunkBytes), func(ctx context.Context) ([]pageRef, error) {
		return readLayerIndex(ctx, r.a, l.Directory, decodeDirectory)
	})
}

// page returns the runs (extents) of all packs that one page of a layer's index lists.
func (r *baseReader) page(ctx context.Context, ref pageRef) (runs []packRun, err error) {
	if ref.chunks != nil {
		for _, c := range ref.chunks {
			runs = append(runs, chunkPack(c, r.size).runs...)
		}
		return runs, nil
	}
	runs, err = loadOnce(ctx, r, layerPageKey(ref.sum), pageMemory, func(ctx context.Context) (runs []packRun, err error) {
		packs, err := readLayerIndex(ctx, r.a, ref.sum, decodePacks)
		for _, p := range packs {
			runs = append(runs, p.runs...)
		}
		return runs, err
	})
	if err == nil && (len(runs) == 0 || runs[0].Lo != ref.Lo || runs[len(runs)-1].Hi != ref.Hi) {
		err = fmt.Errorf("%s: %w: the object is not the index page for the bytes %v", r.a.chunkName(ref.sum), ErrCorrupt, ref.Extent)
	}
	return runs, err
}

// cursor moves forward through the runs of one layer, and loads the layer's index page by page.
type cursor struct {
	runs  []packRun       // the remaining runs of the current page
	pages []pageRef       // the pages after the current one
	ahead chan loadedPage // capacity 1; delivers pages[0] if that is being prefetched, and is nil otherwise
}

type loadedPage struct {
	runs []packRun
	err  error
}

// load moves the cursor to the first page that overlaps x, unless the current page reaches into x. c.runs is empty if
// no page overlaps x.
func (c *cursor) load(ctx context.Context, r *baseReader, x record.Extent) error {
	if len(c.runs) > 0 && c.runs[len(c.runs)-1].Hi > x.Lo {
		return nil
	}
	c.runs = nil
	if len(c.pages) > 0 && c.pages[0].Hi <= x.Lo {
		c.pages = c.pages[sort.Search(len(c.pages), func(i int) bool { return c.pages[i].Hi > x.Lo }):]
		c.ahead = nil
	}
	if len(c.pages) == 0 || c.pages[0].Lo >= x.Hi {
		return nil
	}
	var next loadedPage
	if c.ahead != nil {
		next = <-c.ahead
	} else {
		next.runs, next.err = r.page(ctx, c.pages[0])
	}
	*c = cursor{runs: next.runs, pages: c.pages[1:]}
	return next.err
}

// layerWalk is one pass through the layers of a base.
type layerWalk struct {
	r       *baseReader
	end     int64
	cursors []*cursor      // by layer
	ahead   sync.WaitGroup // the requests for next pages
	yield   func(piece, error) bool
}

// resolve yields the pieces of x from the layer at index level, and from lower layers where that one has no run. No
// higher layer may cover x.
func (w *layerWalk) resolve(ctx context.Context, level int, x record.Extent) error {
	if level < 0 {
		return w.emit(piece{Extent: x})
	}
	for x.Lo < x.Hi {
		next, err := w.firstRun(ctx, w.cursors[level], x)
		if err != nil {
			return err
		}
		if next == nil {
			return w.resolve(ctx, level-1, x)
		}
		if x.Lo < next.Lo {
			if err := w.resolve(ctx, level-1, record.Extent{Lo: x.Lo, Hi: next.Lo}); err != nil {
				return err
			}
			x.Lo = next.Lo
		}
		found := piece{Extent: record.Extent{Lo: x.Lo, Hi: min(x.Hi, next.Hi)}, layer: level}
		if !next.zero {
			found.pack = next.pack
			found.at = int64(next.at) + x.Lo - next.Lo
		}
		if err := w.emit(found); err != nil {
			return err
		}
		x.Lo = found.Hi
	}
	return nil
}

func (w *layerWalk) emit(x piece) error {
	if !w.yield(x, nil) {
		return errEnough
	}
	return nil
}

// firstRun returns the first run of a layer that overlaps x, or nil.
func (w *layerWalk) firstRun(ctx context.Context, c *cursor, x record.Extent) (*packRun, error) {
	if err := c.load(ctx, w.r, x); err != nil || len(c.runs) == 0 {
		return nil, err
	}
	if c.ahead == nil && len(c.pages) > 0 && c.pages[0].Lo < w.end {
		next := c.pages[0]
		ahead := make(chan loadedPage, 1)
		c.ahead = ahead
		w.ahead.Go(func() {
			runs, err := w.r.page(ctx, next)
			ahead <- loadedPage{runs, err}
		})
	}
	if c.runs[0].Hi <= x.Lo {
		c.runs = c.runs[sort.Search(len(c.runs), func(i int) bool { return c.runs[i].Hi > x.Lo }):]
	}
	if c.runs[0].Lo >= x.Hi {
		return nil, nil
	}
	return &c.runs[0], nil
}

// content reads the object of a pack.
func (r *baseReader) content(ctx context.Context, k *pack) ([]byte, error) {
	b, err := loadOnce(ctx, r, k.sum, k.bytes, func(ctx context.Context) ([]byte, error) { return r.a.chunkHashedOnce(ctx, k.sum) })
	if errors.Is(err, ErrCorrupt) {
		return nil, r.a.foundCorrupt(ctx, k.sum, err)
	}
	if err == nil && int64(len(b)) != k.bytes {
		err = fmt.Errorf("%s: %w: the object holds a wrong length, %d bytes, for the bytes %v of the volume", r.a.chunkName(k.sum), ErrCorrupt, len(b), k.extent())
	}
	return b, err
}

// pieceBatch is a series of pieces that need at most one new download: the pack of the first piece.
type pieceBatch struct {
	fetch  *pack // the pack to download, or nil
	pieces []piece
}

// stream passes ascending pieces to take with their content, which is nil for zeroes. It downloads each pack once,
// ahead of its use, and keeps at most one current pack for each layer.
func (r *baseReader) stream(ctx context.Context, pieces iter.Seq2[piece, error], take func(piece, []byte) error) error {
	batches := func(yield func(pieceBatch, error) bool) {
		var b pieceBatch
		requested := make([]*pack, len(r.layers))
		for x, err := range pieces {
			if err != nil {
				yield(pieceBatch{}, err)
				return
			}
			isNew := x.pack != nil && x.pack != requested[x.layer]
			if isNew && len(b.pieces) > 0 || len(b.pieces) >= pageRuns {
				if !yield(b, nil) {
					return
				}
				b = pieceBatch{}
			}
			if isNew {
				b.fetch = x.pack
				requested[x.layer] = x.pack
			}
			b.pieces = append(b.pieces, x)
		}
		if len(b.pieces) > 0 {
			yield(b, nil)
		}
	}
	type heldPack struct {
		end  int64
		data []byte
	}
	held := make([]heldPack, len(r.layers))
	return prefetchAll(ctx, batches, func(ctx context.Context, b pieceBatch) ([]byte, error) {
		if b.fetch == nil {
			return nil, nil
		}
		return r.content(ctx, b.fetch)
	}, func(b pieceBatch, data []byte) error {
		for i := range held {
			if held[i].end <= b.pieces[0].Lo {
				held[i].data = nil
			}
		}
		if b.fetch != nil {
			held[b.pieces[0].layer] = heldPack{b.fetch.extent().Hi, data}
		}
		for _, x := range b.pieces {
			var content []byte
			if x.pack != nil {
				content = held[x.layer].data[x.at : x.at+x.Len()]
			}
			if err := take(x, content); err != nil {
				return err
			}
		}
		return nil
	})
}

// joiner joins neighbouring pieces, so that a chunk with a few newer blocks in it is still one write.
type joiner struct {
	write func(p []byte, off int64) error
	buf   []byte
	off   int64 // the volume offset at which buf begins
}

func (j *joiner) add(p []byte, off int64) error {
	if off != j.off+int64(len(j.buf)) || len(j.buf)+len(p) > ChunkBytes {
		if err := j.flush(); err != nil {
			return err
		}
		j.off = off
	}
	if len(p) == ChunkBytes {
		j.off += ChunkBytes
		return j.write(p, off)
	}
	j.buf = append(j.buf, p...)
	return nil
}

func (j *joiner) flush() error {
	p := j.buf
	off := j.off
	if len(p) == 0 {
		return nil
	}
	j.buf = p[:0]
	j.off += int64(len(p))
	return j.write(p, off)
}

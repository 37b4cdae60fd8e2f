package archive

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sort"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a base of either version. Does: finds the layer that holds each byte, and fetches only the pages and packs
// under a range. Goes to: restores, standbys, and readers of an open backup.

// pageMemory estimates the bytes of a decoded page.
const pageMemory = 256 << 10

// BaseReader reads any range of a base (full backup). It is safe for concurrent use.
type BaseReader struct {
	Archive *Archive  // holds the base's objects
	Size    int64     // of the volume, in bytes
	Layers  []Layer   // oldest first
	listed  []PageRef // for a base of version 1, the directory of its only layer
	Cache   Cache     // keeps the downloads; nil for a reader that passes through the base once
}

// Cache returns what load returns, or has returned for the same key. bytes estimates the size of the result.
type Cache func(ctx context.Context, key any, bytes int64, load func(context.Context) (any, error)) (any, error)

// loadOnce returns what load returns, through r's cache if it has one. key identifies the result, and bytes
// estimates its size.
func loadOnce[T any](ctx context.Context, r *BaseReader, key any, bytes int64, load func(context.Context) (T, error)) (T, error) {
	if r.Cache == nil {
		return load(ctx)
	}
	loaded, err := r.Cache(ctx, key, bytes, func(ctx context.Context) (any, error) { return load(ctx) })
	value, _ := loaded.(T) // zero after an error
	return value, err
}

// The keys under which a view caches a layer's directory and its pages. The key of a pack is its plain Sum.
type (
	directoryKey Sum
	layerPageKey Sum
)

// OpenBase returns a reader of b. It does not contact the store.
func (a *Archive) OpenBase(b *Base) *BaseReader {
	return &BaseReader{Archive: a, Size: b.Size, Layers: b.allLayers(), listed: b.chunkPages()}
}

// Piece is an extent of the volume whose content comes from a single layer of a base.
type Piece struct {
	record.Extent
	Layer int   // the layer's index in the base; 0 for a hole in all layers
	Pack  *Pack // nil for zeroes
	At    int64 // offset in the pack's object
}

// Pieces yields the pieces that make up a range of the base, in ascending order and without gaps.
func (r *BaseReader) Pieces(ctx context.Context, within record.Extent) iter.Seq2[Piece, error] {
	within.Hi = min(within.Hi, r.Size)
	return func(yield func(Piece, error) bool) {
		if within.Lo >= within.Hi {
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		w := &layerWalk{r: r, end: within.Hi, yield: yield}
		defer w.ahead.Wait()
		defer cancel()
		err := objstore.Prefetch(ctx, r.Layers, func(ctx context.Context, l Layer) (c *cursor, err error) {
			c = new(cursor)
			if c.pages, err = r.directory(ctx, l); err == nil {
				err = c.load(ctx, r, within)
			}
			return c, err
		}, func(_ Layer, c *cursor) error {
			w.cursors = append(w.cursors, c)
			return nil
		})
		if err == nil {
			err = w.resolve(ctx, len(r.Layers)-1, within)
		}
		if err != nil && !errors.Is(err, objstore.ErrEnough) {
			yield(Piece{}, err)
		}
	}
}

func (r *BaseReader) directory(ctx context.Context, l Layer) ([]PageRef, error) {
	if r.listed != nil {
		return r.listed, nil
	}
	bytes := (l.Data/(pageRuns*BlockBytes) + 1) * int64(2*pageRefBytes) // if all its blocks are scattered
	return loadOnce(ctx, r, directoryKey(l.Directory), min(bytes, ChunkBytes), func(ctx context.Context) ([]PageRef, error) {
		return readLayerIndex(ctx, r.Archive, l.Directory, decodeDirectory)
	})
}

// page returns the runs (extents) of all packs that one page of a layer's index lists.
func (r *BaseReader) page(ctx context.Context, ref PageRef) (runs []PackRun, err error) {
	if ref.chunks != nil {
		for _, c := range ref.chunks {
			runs = append(runs, chunkPack(c, r.Size).Runs...)
		}
		return runs, nil
	}
	runs, err = loadOnce(ctx, r, layerPageKey(ref.sum), pageMemory, func(ctx context.Context) (runs []PackRun, err error) {
		packs, err := readLayerIndex(ctx, r.Archive, ref.sum, decodePacks)
		for _, p := range packs {
			runs = append(runs, p.Runs...)
		}
		return runs, err
	})
	if err == nil && (len(runs) == 0 || runs[0].Lo != ref.Lo || runs[len(runs)-1].Hi != ref.Hi) {
		err = fmt.Errorf("%s: %w: the object is not the index page for the bytes %v", r.Archive.ChunkName(ref.sum), objstore.ErrCorrupt, ref.Extent)
	}
	return runs, err
}

// cursor moves forward through the runs of one layer, and loads the layer's index page by page.
type cursor struct {
	runs  []PackRun       // the remaining runs of the current page
	pages []PageRef       // the pages after the current one
	ahead chan loadedPage // capacity 1; delivers pages[0] if that is being prefetched, and is nil otherwise
}

type loadedPage struct {
	runs []PackRun
	err  error
}

// load moves the cursor to the first page that overlaps x, unless the current page reaches into x. c.runs is empty if
// no page overlaps x.
func (c *cursor) load(ctx context.Context, r *BaseReader, x record.Extent) error {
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
	r       *BaseReader
	end     int64
	cursors []*cursor      // by layer
	ahead   sync.WaitGroup // the requests for next pages
	yield   func(Piece, error) bool
}

// resolve yields the pieces of x from the layer at index level, and from lower layers where that one has no run. No
// higher layer may cover x.
func (w *layerWalk) resolve(ctx context.Context, level int, x record.Extent) error {
	if level < 0 {
		return w.emit(Piece{Extent: x})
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
		found := Piece{Extent: record.Extent{Lo: x.Lo, Hi: min(x.Hi, next.Hi)}, Layer: level}
		if !next.Zero {
			found.Pack = next.pack
			found.At = int64(next.At) + x.Lo - next.Lo
		}
		if err := w.emit(found); err != nil {
			return err
		}
		x.Lo = found.Hi
	}
	return nil
}

func (w *layerWalk) emit(x Piece) error {
	if !w.yield(x, nil) {
		return objstore.ErrEnough
	}
	return nil
}

// firstRun returns the first run of a layer that overlaps x, or nil.
func (w *layerWalk) firstRun(ctx context.Context, c *cursor, x record.Extent) (*PackRun, error) {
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
func (r *BaseReader) content(ctx context.Context, k *Pack) ([]byte, error) {
	b, err := loadOnce(ctx, r, k.Sum, k.Bytes, func(ctx context.Context) ([]byte, error) { return r.Archive.chunkHashedOnce(ctx, k.Sum) })
	if errors.Is(err, objstore.ErrCorrupt) {
		return nil, r.Archive.foundCorrupt(ctx, k.Sum, err)
	}
	if err == nil && int64(len(b)) != k.Bytes {
		err = fmt.Errorf("%s: %w: the object holds a wrong length, %d bytes, for the bytes %v of the volume", r.Archive.ChunkName(k.Sum), objstore.ErrCorrupt, len(b), k.extent())
	}
	return b, err
}

// pieceBatch is a series of pieces that need at most one new download: the pack of the first piece.
type pieceBatch struct {
	fetch  *Pack // the pack to download, or nil
	pieces []Piece
}

// Stream passes ascending pieces to take with their content, which is nil for zeroes. It downloads each pack once,
// ahead of its use, and keeps at most one current pack for each layer.
func (r *BaseReader) Stream(ctx context.Context, pieces iter.Seq2[Piece, error], take func(Piece, []byte) error) error {
	batches := func(yield func(pieceBatch, error) bool) {
		var b pieceBatch
		requested := make([]*Pack, len(r.Layers))
		for x, err := range pieces {
			if err != nil {
				yield(pieceBatch{}, err)
				return
			}
			isNew := x.Pack != nil && x.Pack != requested[x.Layer]
			if isNew && len(b.pieces) > 0 || len(b.pieces) >= pageRuns {
				if !yield(b, nil) {
					return
				}
				b = pieceBatch{}
			}
			if isNew {
				b.fetch = x.Pack
				requested[x.Layer] = x.Pack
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
	held := make([]heldPack, len(r.Layers))
	return objstore.PrefetchAll(ctx, batches, func(ctx context.Context, b pieceBatch) ([]byte, error) {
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
			held[b.pieces[0].Layer] = heldPack{b.fetch.extent().Hi, data}
		}
		for _, x := range b.pieces {
			var content []byte
			if x.Pack != nil {
				content = held[x.Layer].data[x.At : x.At+x.Len()]
			}
			if err := take(x, content); err != nil {
				return err
			}
		}
		return nil
	})
}

// Effect returns whether the piece writes data or zeroes.
func (x Piece) Effect() Effect {
	if x.Pack == nil {
		return EffectZero
	}
	return EffectWrite
}

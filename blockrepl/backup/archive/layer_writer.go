package archive

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: chunker.go, with each pack that it has read. Does: uploads the objects of a layer and writes its index.
// Goes to: the store, and the base that lists the layer.

// uploads stores the objects that a store lacks, several at a time.
type uploads struct {
	*objstore.Requests
	a       *Archive
	present *StoredChunks
	renamed bool // as Layer.Renamed
}

// put starts the upload of p unless the store has it, and returns its name. It calls sealed once it is done with p.
// reserve must precede it.
func (u *uploads) put(ctx context.Context, p []byte, sealed func()) Sum {
	sum := u.a.Key.Sum(p)
	for u.present.isRetired(sum) {
		sum = sum.next()
		u.renamed = true
	}
	if u.present.has(sum) {
		sealed()
		return sum
	}
	again := u.present.isBad(sum)
	u.Start(func() error { return u.a.PutChunk(ctx, sum, p, again, sealed) })
	return sum
}

// PutSums starts the upload of a page's checksums. Its failure does not fail the base, because a comparison can compute
// them from the packs.
func (u *uploads) putSums(ctx context.Context, page Sum, list sumList) error {
	if err := u.Reserve(); err != nil {
		return err
	}
	u.Start(func() error {
		_ = u.a.PutSums(ctx, page.String(), list)
		return nil
	})
	return nil
}

// layerWriter builds the index of one layer.
type layerWriter struct {
	up        *uploads
	page      []byte // the encoded packs of the index page that is not stored yet
	extent    record.Extent
	packs     int // the number of packs in page
	runs      int // the number of runs in page
	directory []PageRef
	objects   []Sum

	sums   sumList // the checksums of the blocks in page
	summed int     // the number of runs in sums; it lacks the packs of an earlier attempt
}

// add appends a pack to the layer's index. The pack's object must be stored, or its upload started.
func (w *layerWriter) add(ctx context.Context, p *Pack) error {
	if w.packs == 0 {
		w.extent.Lo = p.extent().Lo
	}
	w.extent.Hi = p.extent().Hi
	w.page = appendPack(w.page, p)
	w.packs++
	w.runs += len(p.Runs)
	if p.Bytes > 0 {
		w.objects = append(w.objects, p.Sum)
	}
	if w.packs < pagePacks && w.runs < pageRuns {
		return nil
	}
	return w.closePage(ctx)
}

func (w *layerWriter) closePage(ctx context.Context) error {
	if w.packs == 0 {
		return nil
	}
	sum, err := w.putIndex(ctx, w.page)
	if err == nil && w.summed == w.runs {
		err = w.up.putSums(ctx, sum, w.sums)
	}
	*w = layerWriter{up: w.up, directory: append(w.directory, PageRef{Extent: w.extent, sum: sum}), objects: append(w.objects, sum)}
	return err
}

func (w *layerWriter) putIndex(ctx context.Context, b []byte) (Sum, error) {
	if len(b) > BaseBytes {
		return Sum{}, fmt.Errorf("the volume has too much data for an archive: %d objects", len(w.objects))
	}
	if err := w.up.Reserve(); err != nil {
		return Sum{}, err
	}
	return w.up.put(ctx, b, func() {}), nil
}

// finish stores the rest of the layer's index, waits for all uploads, and returns below with l appended. It sets l's
// Directory, Objects and Renamed. It does not append an empty layer.
func (w *layerWriter) finish(ctx context.Context, below []Layer, l Layer) (_ []Layer, err error) {
	if err := w.closePage(ctx); err != nil || len(w.directory) == 0 {
		return below, err
	}
	if l.Directory, err = w.putIndex(ctx, encodeDirectory(w.directory)); err != nil {
		return nil, err
	}
	w.objects = append(w.objects, l.Directory)
	slices.SortFunc(w.objects, compareSums)
	w.objects = slices.Compact(w.objects)
	if l.Objects, err = w.putIndex(ctx, encodeSums(w.objects)); err != nil {
		return nil, err
	}
	l.Renamed = w.up.renamed
	return append(slices.Clip(below), l), w.up.Wait()
}

package staging

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a clone, on a member that lacks the source's snapshot. Does: begins each range with the blocks of a
// related local image (the relative), such as an earlier clone of the same source. It compares them with the snapshot
// on another server, and fetches the blocks that differ. Goes to: the staging image, which so shares all other blocks
// with the relative.
//
// The comparison reads the staging image, not the relative. So the relative may change, be damaged or be removed at any
// time, and need not be related at all: that only costs more fetching.

// fetchGap is the longest run of equal bytes that is fetched along with its neighbours, to save a round trip.
const fetchGap = 128 << 10

// Remote is a snapshot on other servers. pointintime.Reader implements it.
type Remote interface {
	// Zeroes returns how many bytes at the start of [off, end) are known to be zero.
	Zeroes(ctx context.Context, off, end int64) (int64, error)
	// Differing returns the blocks in which p differs from the snapshot at off, in ascending order.
	Differing(ctx context.Context, p []byte, off int64) ([]record.Extent, error)
	ReadAt(ctx context.Context, p []byte, off int64) error
}

// RemoteSource is the content to fetch.
type RemoteSource struct {
	Remote
	Seq  record.Seq
	Size int64
	// Relative is a local image of at least Size bytes with which the staging image can share blocks, or nil.
	Relative *image.Image
}

// Fetch is like Advance, but reads the snapshot from other servers, because this server lacks it.
func (ds *Images) Fetch(ctx context.Context, o Spec, from RemoteSource, limit time.Duration) (done int64, err error) {
	open := func(d *stagingImage) (err error) {
		if from.Relative == nil {
			d.img, err = ds.server.OpenEmpty(d.path, o.Key, from.Size, 0)
			return err
		}
		d.img, d.thin, err = ds.server.Open(d.path, o.Key, from.Size, from.Relative)
		return err
	}
	return ds.advance(ctx, o, from.Seq, from.Size, true, open, func(d *stagingImage) error {
		f := &fetching{copying: copying{Images: ds, stagingImage: d, buf: make([]byte, windowBytes)}, remote: from, own: make([]byte, windowBytes), compares: true}
		if from.Relative != nil {
			f.copier = image.NewCopier(d.img, from.Relative, d.thin)
			defer f.copier.Close()
		}
		for until := time.Now().Add(limit); d.done < from.Size; {
			if err := f.step(ctx); err != nil || !time.Now().Before(until) {
				return err
			}
		}
		return nil
	})
}

// fetching is the state of one call of Fetch.
type fetching struct {
	copying
	remote   RemoteSource
	own      []byte // the staging image's bytes in the current window
	seeded   int64  // the relative's blocks were copied up to this offset
	compares bool   // the other server can say which blocks differ
}

// step completes the next part of the staging image: a run of zeroes, or up to windowBytes of data.
func (f *fetching) step(ctx context.Context) error {
	zeroes, err := f.remote.Zeroes(ctx, f.done, f.remote.Size)
	if err != nil {
		zeroes = 0 // the read below also tries the other servers, and reports a lasting error
	}
	x := record.Extent{Lo: f.done, Hi: f.done + zeroes&^(image.BlockBytes-1)}
	if x.Len() > 0 {
		err = f.erase(x)
	} else {
		x.Hi = min(x.Lo+windowBytes, f.remote.Size)
		f.seed(ctx, x)
		err = f.gate.Do(ctx, x.Len(), func() error { return f.correct(ctx, x) })
	}
	if err == nil {
		f.done = x.Hi
	}
	return err
}

// erase trims x in the staging image, which may hold blocks there that were copied from the relative.
func (f *fetching) erase(x record.Extent) error {
	for stored, err := range f.img.Stored(x, 0) {
		if err == nil {
			err = f.img.Apply([]image.Change{{Kind: record.KindTrim, Off: stored.Lo, Len: stored.Len()}})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// seed copies or reflinks the relative's blocks in x, and perhaps further ones, into the staging image. After a failure
// the fetch continues without the relative.
func (f *fetching) seed(ctx context.Context, x record.Extent) {
	blocks := f.remote.Size &^ (image.BlockBytes - 1)
	for f.seeded = max(f.seeded, x.Lo); f.copier != nil && f.seeded < min(x.Hi, blocks); {
		to, err := f.next(ctx, f.seeded, blocks)
		if err != nil {
			f.copier = nil
		}
		f.seeded = to
	}
}

// correct fetches the blocks of x in which the staging image differs from the snapshot, and writes them.
func (f *fetching) correct(ctx context.Context, x record.Extent) error {
	if err := f.server.CheckSpace(f.img); err != nil {
		return err
	}
	own := f.own[:x.Len()]
	theirs := f.buf[:x.Len()]
	hole, err := f.img.ReadUnlessHole(own, x.Lo)
	_, damaged := errors.AsType[*image.DamageError](err)
	if err != nil && !damaged {
		return err
	}
	if hole || damaged {
		clear(own)
	}
	wanted := []record.Extent{x}
	if !hole && !damaged && f.compares {
		differing, err := f.remote.Differing(ctx, own, x.Lo)
		f.compares = err == nil // after an error, fetch all bytes and compare here; the reads report a lasting error
		if f.compares {
			wanted = joinNear(differing)
		}
	}
	copy(theirs, own)
	for _, w := range wanted {
		if err := f.remote.ReadAt(ctx, theirs[w.Lo-x.Lo:w.Hi-x.Lo], w.Lo); err != nil {
			return err
		}
	}
	if damaged {
		return f.img.Apply(image.Writes(theirs, x.Lo, true))
	}
	return f.img.Apply(image.Differences(own, theirs, x.Lo, image.BlockBytes))
}

// joinNear joins the ascending extents that are at most fetchGap apart.
func joinNear(list []record.Extent) (joined []record.Extent) {
	for _, x := range list {
		if last := len(joined) - 1; last >= 0 && x.Lo-joined[last].Hi <= fetchGap {
			joined[last].Hi = x.Hi
		} else {
			joined = append(joined, x)
		}
	}
	return joined
}

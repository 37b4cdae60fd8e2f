package staging

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Images.Advance. Does: copies the source's live image range by range. After each range it overwrites the
// blocks that have changed since the snapshot with their old contents. Goes to: the staging image.

const (
	// windowBytes bounds one read from the snapshot. Changed extents that lie within one such window are read together.
	windowBytes = 1 << 20
	// redoPoll is the pause before the source is read again, while it replays its journal after a restart or applies a
	// trim in parts.
	redoPoll = 50 * time.Millisecond
)

// errTimeUp ends a call of Advance that has made progress and reached its time limit. The caller of Advance does not
// see it.
var errTimeUp = errors.New("this step of the copying has used up its time")

// copying is the state of one call of Advance.
type copying struct {
	*Images
	*stagingImage
	from   Source
	copier *image.Copier
	buf    []byte
	until  time.Time
}

// copy copies from the source into the staging image d for about the time limit, or until d is complete.
func (ds *Images) copy(ctx context.Context, d *stagingImage, from Source, limit time.Duration) error {
	c := &copying{ds, d, from, image.NewCopier(d.img, from.Image, d.thin), make([]byte, windowBytes), time.Now().Add(limit)}
	defer c.copier.Close()
	switch err := c.ranges(ctx); {
	case errors.Is(err, image.ErrWithheld): // the next call continues
		clock.Sleep(ctx, redoPoll)
	case !errors.Is(err, errTimeUp):
		return err
	}
	return nil
}

// ranges copies the rest of the source.
func (c *copying) ranges(ctx context.Context) error {
	size := c.from.View.Size
	blocks := size &^ (image.BlockBytes - 1)
	for c.done < blocks {
		to, err := c.next(ctx, c.done, blocks)
		if errors.Is(err, image.ErrRedo) {
			clock.Sleep(ctx, redoPoll)
			to = c.done
			err = nil
		} else if err == nil {
			err = c.restoreChanged(ctx, record.Extent{Lo: c.done, Hi: to})
		}
		if err == nil {
			err = c.markDone(to)
		}
		if err != nil {
			return err
		}
	}
	// Read a short last block from the snapshot instead of copying it. The source may have grown, and its checksum of
	// that block then covers more bytes.
	return c.restore(ctx, []record.Extent{{Lo: c.done, Hi: size}})
}

// markDone records that all bytes of the staging image below off are final, and returns errTimeUp once the time limit has
// passed. It is also called within a range, because one range may be a huge hole in the source for which all old
// contents must be written.
func (c *copying) markDone(off int64) error {
	if c.from.View.Gone() { // a deleted snapshot may have missed changes of the source
		return snapshot.ErrGone
	}
	c.done = off
	if !time.Now().Before(c.until) {
		return errTimeUp
	}
	return nil
}

// next copies one range of the source, starting at off, and returns the range's end. It holds rangeLock, so only one
// staging image copies at a time.
func (c *copying) next(ctx context.Context, off, end int64) (to int64, err error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	if err := clock.Take(ctx, c.rangeLock); err != nil {
		return 0, err
	}
	defer func() { <-c.rangeLock }()
	if err := c.server.CheckSpace(c.img); err != nil {
		return 0, err
	}
	c.copier.Step = c.gate.Portion(image.CopyStep)
	err = c.gate.Do(ctx, c.copier.Step, func() (err error) {
		to, err = c.copier.Next(off, end)
		return err
	})
	// Pause for as long as the copier has held the source's lock. A client's request may need that lock several times,
	// and must not wait for a reflink each time.
	clock.Sleep(ctx, c.copier.Locked())
	return to, err
}

// restoreChanged overwrites the blocks of x that the source has changed since the snapshot with their old contents. It must be
// called after x was copied.
func (c *copying) restoreChanged(ctx context.Context, x record.Extent) error {
	var window []record.Extent
	for e, err := range c.from.View.ChangedWithin(x) {
		if err != nil {
			return err
		}
		e.Lo = e.Lo &^ (image.BlockBytes - 1)
		e.Hi = (e.Hi + image.BlockBytes - 1) &^ (image.BlockBytes - 1)
		if len(window) > 0 && e.Hi-window[0].Lo > windowBytes {
			if err := c.restore(ctx, window); err != nil {
				return err
			}
			window = window[:0]
		}
		window = append(window, e)
	}
	return c.restore(ctx, window)
}

// restore writes the snapshot's contents to the staging image, for one extent or for several that lie within
// windowBytes.
func (c *copying) restore(ctx context.Context, list []record.Extent) error {
	if len(list) == 0 {
		return nil
	}
	if err := errors.Join(ctx.Err(), c.server.CheckSpace(c.img)); err != nil {
		return err
	}
	lo := list[0].Lo
	hi := list[len(list)-1].Hi
	if len(list) > 1 {
		end, err := c.gate.Step(ctx, hi-lo)
		if err != nil {
			return err
		}
		defer end()
		if c.from.View.ReadAt(c.buf[:hi-lo], lo) == nil { // else read each extent alone: the bad block may lie between them
			var changes []image.Change
			for _, x := range list {
				changes = append(changes, image.Writes(c.buf[x.Lo-lo:x.Hi-lo], x.Lo, true)...)
			}
			return c.apply(changes, hi)
		}
		end()
	}
	for _, x := range list {
		for x.Lo < x.Hi {
			err := c.gate.Do(ctx, windowBytes, func() (err error) {
				x.Lo, err = c.restoreFront(ctx, x)
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// restoreFront writes the snapshot's contents for the first part of x, and returns the end of that part. It trims a run
// of zeroes instead of reading it.
func (c *copying) restoreFront(ctx context.Context, x record.Extent) (to int64, err error) {
	to, zero, err := c.from.View.Segment(x.Lo, x.Hi)
	if err := errors.Join(err, ctx.Err()); err != nil {
		return 0, err
	}
	to &^= image.BlockBytes - 1
	if zero && to > x.Lo {
		return to, c.apply([]image.Change{{Kind: record.KindTrim, Off: x.Lo, Len: to - x.Lo}}, to)
	}
	p := c.buf[:min(x.Len(), windowBytes)]
	if err := errors.Join(c.from.View.ReadAt(p, x.Lo), c.server.CheckSpace(c.img)); err != nil {
		return 0, err
	}
	to = x.Lo + int64(len(p))
	return to, c.apply(image.Writes(p, x.Lo, true), to)
}

// apply writes changes to the staging image, and records that all bytes below end are final.
func (c *copying) apply(changes []image.Change, end int64) error {
	if err := c.img.Apply(changes); err != nil {
		return err
	}
	return c.markDone(end)
}

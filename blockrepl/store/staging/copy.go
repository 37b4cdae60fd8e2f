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

// Comes from: Images.Advance. Does: copies the source range by range, and puts the old contents back after each.
// Goes to: the draft's image.

const (
	// windowBytes bounds one read of old contents. Changes that lie within it are read together.
	windowBytes = 1 << 20
	// redoPoll is the pause while the source is redone after a restart, or trimmed in parts.
	redoPoll = 50 * time.Millisecond
)

// errTimeUp ends a call of Advance that has made progress, and used its time.
var errTimeUp = errors.New("the time of this call is up")

// copying is one call of Advance.
type copying struct {
	*Images
	*stagingImage
	from   Source
	copier *image.Copier
	buf    []byte
	until  time.Time
}

// copy advances d for about limit.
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
			err = c.putBack(ctx, record.Extent{Lo: c.done, Hi: to})
		}
		if err == nil {
			err = c.reach(to)
		}
		if err != nil {
			return err
		}
	}
	// The source may have grown, and then its sum of a short last block covers more bytes.
	return c.restore(ctx, []record.Extent{{Lo: c.done, Hi: size}})
}

// reach records that all bytes below off are final. That also happens within a range, because one hole of the
// source may stand for all of the old contents.
func (c *copying) reach(off int64) error {
	if c.from.View.Gone() { // it may have missed changes
		return snapshot.ErrGone
	}
	c.done = off
	if !time.Now().Before(c.until) {
		return errTimeUp
	}
	return nil
}

// next copies a range from off on in this draft's turn, and returns its end.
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
	// A client's request may need the source's lock several times, and must not lose it to a reflink each time.
	clock.Sleep(ctx, c.copier.Locked())
	return to, err
}

// putBack restores the blocks of x that have changed since the snapshot. It must follow their copy.
func (c *copying) putBack(ctx context.Context, x record.Extent) error {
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

// restore writes the old contents of one extent, or of several within windowBytes.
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
		if c.from.View.ReadAt(c.buf[:hi-lo], lo) == nil { // an error may concern a block in between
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

// restoreFront writes the old contents at the start of x, and returns their end. It reads no long run of zeroes.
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

// apply writes changes after which all bytes below end are final.
func (c *copying) apply(changes []image.Change, end int64) error {
	if err := c.img.Apply(changes); err != nil {
		return err
	}
	return c.reach(end)
}

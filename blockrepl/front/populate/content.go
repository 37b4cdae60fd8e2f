package populate

import (
	"context"
	"iter"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: packages restorer and standby. Does: presents a connection as the content that an restore.Patcher changes. Goes to:
// writer.go.

// Content implements restore.Content on a connection to a volume, except for the method Resize. It is not safe for
// concurrent use.
type Content struct {
	ctx context.Context // the connection's context
	w   writer
}

// NewContent returns a Content that reads and writes the volume through conn. ctx is the lifetime of conn.
func NewContent(ctx context.Context, conn *volume.Conn) *Content {
	return &Content{ctx, writer{conn: conn}}
}

// Write starts to write p at off, and does not wait for the result. Blocks of zeroes become holes. The error may be
// that of an earlier change.
func (c *Content) Write(p []byte, off int64) error {
	return c.w.apply(c.ctx, image.Writes(p, off, true))
}

// Zero starts to punch a hole of n bytes at off. As with Write, the error may be that of an earlier change.
func (c *Content) Zero(off, n int64) error {
	return c.w.submit(c.ctx, volume.OpHole, off, n, nil)
}

// CopyOld starts the changes that make the range x equal to the old content.
func (c *Content) CopyOld(ctx context.Context, old *pointintime.Reader, x record.Extent) error {
	for x.Len() > 0 {
		done, err := c.w.copyOld(ctx, old, x.Lo, x.Hi)
		if err != nil {
			return err
		}
		x.Lo += done.bytes
	}
	return nil
}

// Flush waits until all changes are committed.
func (c *Content) Flush() error { return c.w.flush() }

// Data waits for all earlier changes, and then yields the extents within a range that may hold data.
func (c *Content) Data(ctx context.Context, within record.Extent) iter.Seq2[record.Extent, error] {
	if err := c.w.flush(); err != nil {
		return func(yield func(record.Extent, error) bool) { yield(record.Extent{}, err) }
	}
	return c.w.conn.Data(ctx, within)
}

// Read waits for all earlier changes, and then reads p at off. If the whole range is a hole, it returns zero as true
// and leaves p unchanged.
func (c *Content) Read(ctx context.Context, p []byte, off int64) (zero bool, err error) {
	if err := c.w.flush(); err != nil {
		return false, err
	}
	conn := c.w.conn
	n := int64(len(p))
	list, err := conn.Extents(ctx, off, n, 1)
	if err != nil || len(list) > 0 && list[0].Hole && list[0].Hi >= off+n {
		return true, err
	}
	for done := int64(0); done < n && err == nil; done += chunkBytes {
		piece := p[done:min(n, done+chunkBytes)]
		err = conn.Gate().Do(ctx, int64(len(piece)), func() error { return conn.ReadSparse(ctx, piece, off+done) })
	}
	return false, err
}

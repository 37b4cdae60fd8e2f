package volume

import (
	"context"
	"iter"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server's own connection, which compares the volume with other content. Does: finds and reads the data,
// and passes over the holes. Goes to: the image, once it is current (conn_read.go).

// dataStep bounds an extent of Conn.Data, in bytes.
const dataStep = 8 << 20

// Data yields the extents within a range that may hold data, in ascending order. Like a read, each step sees every
// write that has completed before it.
func (c *Conn) Data(ctx context.Context, within record.Extent) iter.Seq2[record.Extent, error] {
	return func(yield func(record.Extent, error) bool) {
		for rest := within; rest.Len() > 0; {
			found, err := c.firstData(ctx, rest)
			if err != nil {
				yield(record.Extent{}, err)
				return
			}
			if found.Len() == 0 || !yield(found, nil) {
				return
			}
			rest.Lo = found.Hi
		}
	}
}

func (c *Conn) firstData(ctx context.Context, within record.Extent) (found record.Extent, err error) {
	if err := c.checkRead(within.Lo, within.Len()); err != nil {
		return found, err
	}
	err = c.whenCurrentIn(ctx, within, func() (err error) {
		found = record.Extent{}
		for found, err = range c.v.Image.Data(within, dataStep) {
			break
		}
		return err
	})
	return found, c.unlessRollback(err)
}

// ReadSparse is like ReadAt, but zeroes the parts of p that are holes without reading them.
func (c *Conn) ReadSparse(ctx context.Context, p []byte, off int64) error {
	if err := c.checkRead(off, int64(len(p))); err != nil {
		return err
	}
	c.countRead()
	x := record.Extent{Lo: off, Hi: off + int64(len(p))}
	return c.unlessRollback(c.whenCurrentIn(ctx, x, func() error { return c.v.Image.ReadSparse(p, off) }))
}

package archive

import (
	"context"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a read of bytes that no record after the base has changed. Does: finds them in the base. Goes to: view.go.

// baseMemory estimates the memory that a base takes while it is open.
func baseMemory(b *Base) int64 { return int64(len(b.chunks) * entryBytes) }

// readBase fills p with the bytes that the base has at off.
func (v *View) readBase(ctx context.Context, p []byte, off int64) error {
	clear(p)
	pieces := v.reader.pieces(ctx, record.Extent{Lo: off, Hi: off + int64(len(p))})
	return v.reader.stream(ctx, pieces, func(x piece, content []byte) error {
		copy(p[x.Lo-off:], content)
		return nil
	})
}

// baseData calls add for each extent of x in which the base may have data, in ascending order.
func (v *View) baseData(ctx context.Context, x record.Extent, add func(record.Extent)) error {
	for found, err := range v.reader.pieces(ctx, x) {
		if err != nil {
			return err
		}
		if found.pack != nil {
			add(found.Extent)
		}
	}
	return nil
}

package archive

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a read of bytes that no record after the base has changed. Does: finds them in the base. Goes to: view.go.

// baseMemory estimates the memory that a base takes while it is open.
func baseMemory(b *Base) int64 { return int64(len(b.chunks) * entryBytes) }

// readBase fills p with the bytes that the base has at off.
func (v *View) readBase(ctx context.Context, p []byte, off int64) error {
	clear(p)
	for index := off / ChunkBytes; index*ChunkBytes < off+int64(len(p)); index++ {
		c, stored := v.base.find(index)
		if !stored {
			continue
		}
		start := index * ChunkBytes
		b, err := fetch(ctx, v, c.sum, ChunkBytes, func(ctx context.Context) ([]byte, error) { return v.a.chunkOnce(ctx, c.sum) })
		if err != nil {
			return err
		}
		if int64(len(b)) != min(ChunkBytes, v.base.Size-start) {
			return fmt.Errorf("%s: %w: %d bytes for chunk %d", c.sum, ErrCorrupt, len(b), index)
		}
		copy(p[max(0, start-off):], b[min(max(0, off-start), int64(len(b))):])
	}
	return nil
}

// baseData passes the ascending extents of x in which the base may have data to add.
func (v *View) baseData(_ context.Context, x record.Extent, add func(record.Extent)) error {
	for index := x.Lo / ChunkBytes; index*ChunkBytes < x.Hi; index++ {
		if _, stored := v.base.find(index); stored {
			add(record.Extent{Lo: max(x.Lo, index*ChunkBytes), Hi: min(x.Hi, (index+1)*ChunkBytes)})
		}
	}
	return nil
}

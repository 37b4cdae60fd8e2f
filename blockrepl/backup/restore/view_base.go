package restore

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a read of bytes that no record after the base has changed. Does: finds them in the base. Goes to: view.go.

// baseMemory estimates the memory that a base takes while it is open.
func baseMemory(b *archive.Base) int64 { return int64(len(b.Chunks) * archive.EntryBytes) }

// readBase fills p with the bytes that the base has at off.
func (v *View) readBase(ctx context.Context, p []byte, off int64) error {
	clear(p)
	pieces := v.reader.Pieces(ctx, record.Extent{Lo: off, Hi: off + int64(len(p))})
	return v.reader.Stream(ctx, pieces, func(x archive.Piece, content []byte) error {
		copy(p[x.Lo-off:], content)
		return nil
	})
}

// baseData calls add for each extent of x in which the base may have data, in ascending order.
func (v *View) baseData(ctx context.Context, x record.Extent, add func(record.Extent)) error {
	for found, err := range v.reader.Pieces(ctx, x) {
		if err != nil {
			return err
		}
		if found.Pack != nil {
			add(found.Extent)
		}
	}
	return nil
}

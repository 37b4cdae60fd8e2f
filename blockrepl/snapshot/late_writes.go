package snapshot

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the recovery of a found image. Does: looks for a block that was overwritten, and whose old content the
// journal lacks. A power cut leaves none, because old contents are durable first. Goes to: the volume.

// ErrOverwritten means that the journal of old contents is older than the image.
var ErrOverwritten = errors.New("the journal on the image's disk went back in time, and has lost old contents of snapshots")

// LateWrites is the blocks that may have been written after an image's last checkpoint.
type LateWrites struct{ written, exempt blocks }

// AddBlocks adds the blocks [lo, hi).
func (w *LateWrites) AddBlocks(lo, hi int64) { w.written.add(lo, hi) }

// Add adds the blocks that x touches.
func (w *LateWrites) Add(x record.Extent) {
	w.written.add(x.Lo/blockBytes, (x.Hi+blockBytes-1)/blockBytes)
}

// Exempt notes a write between the checkpoint and the snapshot, which needs no old content.
func (w *LateWrites) Exempt(x record.Extent) {
	w.exempt.add(x.Lo/blockBytes, (x.Hi+blockBytes-1)/blockBytes)
}

// CheckSaved returns ErrOverwritten if the view takes a block of w from the image, and that block has changed. The image must
// use the checksums of its last checkpoint.
func (v *View) CheckSaved(ctx context.Context, w *LateWrites) error {
	img, buf := v.p.o.Image, make([]byte, blockBytes)
	size := min(v.Size, img.Size())
	end := (size + blockBytes - 1) / blockBytes
	for b := w.written.next(0, end, true); b < end && ctx.Err() == nil; b = w.written.next(b+1, end, true) {
		x := record.Extent{Lo: b * blockBytes, Hi: min((b+1)*blockBytes, size)}
		old, saved, err := v.find(x)
		switch {
		case err != nil:
			return err
		case saved:
			b = max(b, old.Hi/blockBytes-1)
		case w.exempt.next(b, b+1, true) != b:
			if err := checkUnchanged(img, buf[:x.Len()], x.Lo); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// checkUnchanged returns ErrOverwritten if the block at off differs from its checksum, and was not known to be bad.
func checkUnchanged(img *image.Image, buf []byte, off int64) error {
	if stored, err := img.Sums(nil, off, 1); err != nil || stored[0] == sums.Bad {
		return err
	}
	err := img.ReadAt(buf, off)
	if damage, ok := errors.AsType[*image.DamageError](err); ok && len(damage.Wrong) > 0 {
		return ErrOverwritten
	}
	return err
}

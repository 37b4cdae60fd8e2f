package snapshot

import (
	"cmp"
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the recovery of a found image. Does: reads every block that a snapshot takes from the image, because the
// checksums may have forgotten a write together with the journal. Goes to: the volume.

// verifyBytes bounds one read of a Verifier.
const verifyBytes = 1 << 20

// Verifier shows that the snapshots of a found image are right. Its errors cannot tell a forgotten write from damage.
type Verifier struct {
	Image      *image.Image // with the checksums of Checkpoint
	Records    *journal.Log
	Checkpoint record.Seq
}

// Taken verifies the blocks for which v has no old content.
func (f Verifier) Taken(ctx context.Context, v *View) error {
	return f.verify(ctx, v.Seq, v.Size, v.find)
}

// Untaken verifies the snapshot that the record seq will take when it is applied.
func (f Verifier) Untaken(ctx context.Context, seq record.Seq) error {
	return f.verify(ctx, seq, f.Image.Size(), inMemory{}.find)
}

func (f Verifier) verify(ctx context.Context, seq record.Seq, size int64, findSaved func(record.Extent) (piece, bool, error)) error {
	redone, err := f.redoneThrough(seq)
	buf, end := make([]byte, verifyBytes), (size+blockBytes-1)/blockBytes
	for b := redone.next(0, end, false); b < end && err == nil; b = redone.next(b, end, false) {
		lo := b * blockBytes
		b = redone.next(b, min(b+verifyBytes/blockBytes, end), true)
		err = cmp.Or(f.verifyUnsaved(record.Extent{Lo: lo, Hi: min(b*blockBytes, size)}, buf, findSaved), context.Cause(ctx))
	}
	return err
}

// redoneThrough returns the blocks that a record between the checkpoint and seq will overwrite whole.
func (f Verifier) redoneThrough(seq record.Seq) (redone blocks, err error) {
	if seq > f.Checkpoint {
		err = f.Records.Outlines(f.Checkpoint+1, seq, func(o journal.Outline) error {
			if o.Kind.ChangesImage() {
				redone.add((o.Extent.Lo+blockBytes-1)/blockBytes, o.Extent.Hi/blockBytes)
			}
			return nil
		})
	}
	return redone, err
}

func (f Verifier) verifyUnsaved(x record.Extent, buf []byte, findSaved func(record.Extent) (piece, bool, error)) error {
	for x.Lo < x.Hi {
		old, saved, err := findSaved(x)
		switch {
		case err != nil:
			return err
		case !saved:
			return f.read(buf[:x.Len()], x.Lo)
		case old.Lo > x.Lo:
			if err := f.read(buf[:old.Lo-x.Lo], x.Lo); err != nil {
				return err
			}
		}
		x.Lo = old.Hi
	}
	return nil
}

func (f Verifier) read(p []byte, off int64) error {
	if _, err := f.Image.ReadUnlessHole(p, off); err != nil {
		return err
	}
	unsummed, err := f.Image.Unsummed(off, int64(len(p)), 1)
	if len(unsummed) > 0 {
		return fmt.Errorf("the image has no checksums at %s", unsummed[0])
	}
	return err
}

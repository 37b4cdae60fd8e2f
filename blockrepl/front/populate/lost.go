package populate

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a rollback or a clone. Does: reads old content, and reports the blocks that no server can read. Goes to:
// writer.go, or the command's refusal.

// lostListed bounds the lost blocks that a report lists.
const lostListed = 64

// lostError means that blocks of old content are damaged on every server that answers and has the snapshot.
type lostError struct {
	list  []record.Extent // the first lostListed lost ranges, ascending
	bytes int64           // total size of all lost ranges, listed or not
}

func (e *lostError) Error() string {
	return fmt.Sprintf("no server that answers can read %s of that state, the first at offset %d", units.Bytes(e.bytes), e.list[0].Lo)
}

// Unwrap returns pointintime.ErrDamaged.
func (e *lostError) Unwrap() error { return pointintime.ErrDamaged }

func (e *lostError) add(lost []record.Extent) {
	for _, x := range lost {
		if len(e.list) < lostListed {
			e.list = append(e.list, x)
		}
		e.bytes += x.Len()
	}
}

// readOld reads a snapshot's content into p. Blocks that no server can read become zeroes if acceptLoss is set, and
// cause a *lostError otherwise.
func readOld(ctx context.Context, old *pointintime.Reader, p []byte, off int64, acceptLoss bool) error {
	list, err := old.Salvage(ctx, p, off)
	if err != nil || len(list) == 0 || acceptLoss {
		return err
	}
	lost := new(lostError)
	lost.add(list)
	return fmt.Errorf("the snapshot is damaged: %w", lost)
}

// findLost reads all old content that a rollback would write, about total bytes, and sums up the lost blocks.
func findLost(ctx context.Context, v *volume.Volume, old *pointintime.Reader, total int64) (lost lostError, err error) {
	work := v.BeginWork("rollback check", total)
	defer work.End()
	buf := make([]byte, chunkBytes)
	done := int64(0)
	for x, err := range old.Changed(ctx) {
		for err == nil && x.Lo < x.Hi {
			var n int64
			if n, err = old.Zeroes(ctx, x.Lo, x.Hi); err == nil && n <= chunkBytes {
				var list []record.Extent
				n = min(chunkBytes, x.Len())
				list, err = old.Salvage(ctx, buf[:n], x.Lo)
				lost.add(list)
			}
			x.Lo += n
			done += n
			work.Reach(done)
			if err == nil {
				err = ctx.Err()
			}
		}
		if err != nil {
			return lost, err
		}
	}
	return lost, nil
}

package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: `volume recover`. Does: checks that the journal beside a found image has the old contents of the blocks that
// were written after its last checkpoint. It then verifies the other blocks. Goes to: package storage.

// verifyFoundMax bounds the reading of a whole found image, so that a large one is recovered within the command's timeout.
const verifyFoundMax = 20 * time.Second

// CheckOldContents returns snapshot.ErrOverwritten if the snapshots of a found image would have wrong bytes. Any other
// error means that it cannot tell.
func (h *Host) CheckOldContents(ctx context.Context, f *disks.Found, log *stores.FoundLog) error {
	st, id, hard := log.Store, log.Log.Volume(), &log.Start.Hard
	c, err := foundCopyIn(f, log)
	var newest snapshot.Snapshot
	taken, passed := false, hard.Checkpoint
	switch {
	case errors.Is(err, stores.ErrNoLog):
	case err != nil:
		return err
	case !hard.State.IsZero() && st.LogsElsewhere() && st.StampRefutes(id, c.End()):
		return snapshot.ErrOverwritten
	default:
		newest, taken = c.Newest()
		passed = max(passed, c.Passed())
	}
	untaken, untakenErr := snapshot.FirstTaking(log.Log, passed)
	switch {
	case !taken && untaken == 0:
		return untakenErr
	case hard.State.IsZero():
		return errors.New("they come from an interrupted recovery, which has not kept their checksums")
	}
	img, err := h.openAtCheckpoint(&c)
	if err != nil {
		return err
	}
	defer img.Close() // nothing was written
	bounded, cancel := context.WithTimeoutCause(ctx, verifyFoundMax, fmt.Errorf("reading the image takes more than %v", verifyFoundMax))
	defer cancel()
	verifier := snapshot.Verifier{Image: img, Records: log.Log, Checkpoint: hard.Checkpoint}
	if taken {
		err = c.read(newest, img, func(v *snapshot.View) error {
			if err := checkLateWrites(ctx, log, img, v); err != nil {
				return err
			}
			if st.LogsElsewhere() && !st.StampConfirms(id, apply.SumsStamp(hard.Image), c.End()) {
				return errUnconfirmed
			}
			return verifier.Taken(bounded, v)
		})
	}
	if err == nil && untaken != 0 {
		err = verifier.Untaken(bounded, untaken)
	}
	return cmp.Or(err, untakenErr)
}

// checkLateWrites returns snapshot.ErrOverwritten if newest lacks the old content of a block that is known to have been
// written after the checkpoint.
func checkLateWrites(ctx context.Context, log *stores.FoundLog, img *image.Image, newest *snapshot.View) error {
	st, id, hard := log.Store, log.Log.Volume(), &log.Start.Hard
	latest, err := st.Sums.OpenLatest(id, apply.SumsStamp(hard.Image))
	if err != nil {
		return err
	}
	defer latest.Close()
	var writes snapshot.LateWrites
	for r := range sums.Replaced(img.SumsTable(), latest, (img.Size()+image.BlockBytes-1)/image.BlockBytes) {
		writes.AddBlocks(r.Lo, r.Hi)
	}
	if last := log.Start.Last.Seq; last > hard.Checkpoint {
		err = log.Log.Outlines(hard.Checkpoint+1, last, func(o journal.Outline) error {
			switch {
			case !o.Kind.ChangesImage():
			case o.Seq <= newest.Seq:
				writes.Exempt(o.Extent)
			case st.LogsElsewhere(): // otherwise the record would have been lost with its old contents
				writes.Add(o.Extent)
			}
			return nil
		})
	}
	if err != nil {
		return err
	}
	return newest.CheckSaved(ctx, &writes)
}

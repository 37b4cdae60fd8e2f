package volume

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: `volume recover`. Does: checks that the journal beside a found image has the old contents of the blocks that
// were written after its last checkpoint. It reads only such blocks. Goes to: package storage.

// CheckOldContents returns snapshot.ErrOverwritten if the snapshots of a found image would have wrong bytes. Any other
// error means that it cannot tell.
func (h *Host) CheckOldContents(ctx context.Context, f *disks.Found, log *stores.FoundLog) error {
	st, id, hard := log.Store, log.Log.Volume(), &log.Start.Hard
	if hard.State.IsZero() { // an interrupted recovery has checked them
		return nil
	}
	c, err := foundCopyIn(f, log)
	if errors.Is(err, stores.ErrNoLog) {
		return nil
	} else if err != nil {
		return err
	}
	if st.LogsElsewhere() && st.StampRefutes(id, c.End()) {
		return snapshot.ErrOverwritten
	}
	newest, ok := c.Newest()
	if !ok {
		return nil
	}
	img, err := h.openAtCheckpoint(&c)
	if err != nil {
		return err
	}
	defer img.Close() // nothing was written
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
	return c.read(newest, img, func(v *snapshot.View) error { return v.CheckSaved(ctx, &writes) })
}

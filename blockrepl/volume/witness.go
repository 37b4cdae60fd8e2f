package volume

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: reopen.go and disks.Rescuer, when the image of a witness has failed. A witness that was a copy keeps its
// image, because that may have the last good version of a block or a snapshot. Does: opens the image again, while the
// witness keeps voting. Goes to: the server's volume set.

// isWitnessWithImage reports whether the saved state is that of a witness that was a copy.
func isWitnessWithImage(start *saved.Start, self record.ServerID) bool {
	m, _ := start.Hard.State.Member(self)
	return m.Role == roster.Witness && start.Last.Seq != 0
}

// votesOnly reports whether this server is a witness in service.
func (v *Volume) votesOnly() bool {
	r := v.published.roster.Load()
	if r == nil || v.published.failed.Load() {
		return false
	}
	m, _ := r.Member(v.host.ID)
	return m.Role == roster.Witness || v.madeWitness
}

// ImageFailure returns why the image has failed or cannot be opened, or nil.
func (v *Volume) ImageFailure() error {
	if why := v.fault.imageErr.Load(); why != nil {
		return errors.New(*why)
	}
	return nil
}

// ResumeVoting puts a copy whose failed image is closed back into service as a witness. The caller has learned from the
// master that this server is a witness now, which a failed state machine does not hear. It reports whether a new Volume
// has replaced v.
func (v *Volume) ResumeVoting(ctx context.Context) (replaced bool) {
	h := v.host
	if !v.published.failed.Load() || !v.fault.onlyImage() || v.Image != nil {
		return false
	}
	_ = h.Catalog.Locked(ctx, v.Name(), func() error { // after an error the caller's next attempt asks again
		replaced = h.replace(ctx, v, func() *Volume {
			v.stop(true)
			again := v.successor()
			again.madeWitness = true
			_ = again.openWith(opener{retried: true, wantsImage: true, closed: v.ImageFailure()}, h.currentLogs(v)) // fails on purpose
			return again
		}) != nil
		return nil
	})
	return replaced
}

// reopenWitness is openAgain for a witness in service. It stops v before it opens the successor, which must see all that
// v has promised. The peers are not told, because they repeat every request to a witness.
func (h *Host) reopenWitness(ctx context.Context, v *Volume, o opener) (err error) {
	if o.rebuildOn == "" {
		if err := v.tryOldImage(); err != nil { // every replacement delays the witness's next vote
			return err
		}
	}
	o.retried = true
	again := h.replace(ctx, v, func() *Volume {
		v.stop(true)
		again := v.successor()
		err = again.openWith(o, h.currentLogs(v))
		return again
	})
	if again == nil {
		return ErrStopped
	}
	if again.fault.retrying() {
		h.retryOpen(again, o.wantsImage)
	}
	return err
}

// tryOldImage returns an error unless the witness's image could be opened now. It creates no image.
func (v *Volume) tryOldImage() error {
	st, err := v.host.Stores.Of(v.log.Load().Volume())
	if err != nil {
		return err
	}
	log, err := st.Journal.Log(v.log.Load().Volume())
	if err != nil {
		return err
	}
	start, expect, err := datadir.LoadSaved(log)
	if err != nil {
		return fmt.Errorf("read the saved state: %w", err)
	}
	errWouldCreate := errors.New("the image would be created")
	img, _, err := v.host.OpenImage(image.Options{Path: v.opt.Image, Size: expect.Size, Grow: expect.Grow, Create: true, OnCreate: func(empty bool) error {
		if !empty && start.Last.Seq != 0 && !v.awaitsResync(&start) {
			return imageLost(v.opt.Image)
		}
		return errWouldCreate
	}})
	switch {
	case errors.Is(err, errWouldCreate):
		return nil
	case err != nil:
		return err
	}
	return img.Close()
}

package volume

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: a copy that lacks a snapshot which no server has. Does: opens that snapshot on a found image, with the old
// contents and the checksums that lie beside the image. Goes to: package transfer.
//
// Rejected: keeping the old contents while a resync rewrites the found image. A block that had rotted would be saved as right.

var (
	errUnverified  = errors.New("some blocks of the found image have no checksum")
	errUnconfirmed = errors.New("the journal beside the found image may have lost old contents of snapshots")
)

// foundCopy is a found image with its logs.
type foundCopy struct {
	*snapshot.Found
	handle string
	log    *stores.FoundLog
}

// foundCopyOf returns stores.ErrNoLog if f has no snapshots that can be trusted.
func (h *Host) foundCopyOf(f *disks.Found) (c foundCopy, err error) {
	if !f.RecoveredAs.IsZero() {
		return c, stores.ErrNoLog
	}
	log, err := h.Stores.LogOf(f)
	if err != nil {
		return c, err
	}
	return foundCopyIn(f, log)
}

// foundCopyIn returns stores.ErrNoLog if no old contents belong to records.
func foundCopyIn(f *disks.Found, records *stores.FoundLog) (foundCopy, error) {
	c := foundCopy{handle: f.Handle, log: records}
	j, id := c.log.Store.Snapshots, datadir.SnapshotLogID(records.Log.Volume())
	if has, err := j.Has(id); !has {
		return c, cmp.Or(err, stores.ErrNoLog)
	}
	log, err := j.Log(id)
	if err == nil {
		c.Found, err = snapshot.LoadFound(log)
	}
	return c, err
}

// SnapshotsOfFound returns the named snapshots that a found image has.
func (h *Host) SnapshotsOfFound(f *disks.Found) ([]snapshot.Snapshot, error) {
	c, err := h.foundCopyOf(f)
	switch {
	case errors.Is(err, stores.ErrNoLog):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return c.Named(), nil
}

// foundImages implements transfer.FoundImages.
type foundImages struct{ v *Volume }

// copies returns the readable found images of the volume that share no file with its running copy.
func (fi foundImages) copies() (list []foundCopy) {
	v := fi.v
	for _, f := range v.host.Disks.Found() {
		if f.Volume != v.UUID() || f.Err != nil || f.Pinned() || v.host.Disks.LeadsTo(v.Path(), f.Path) {
			continue
		}
		if c, err := v.host.foundCopyOf(&f); err == nil && c.log.Store != v.Store() {
			list = append(list, c)
		}
	}
	return list
}

func (fi foundImages) Snapshots() (list []snapshot.Snapshot) {
	for _, c := range fi.copies() {
		list = append(list, c.Named()...)
	}
	return list
}

func (fi foundImages) Read(b snapshot.Snapshot, use func(*snapshot.View, func() error) error) error {
	for _, c := range fi.copies() {
		if slices.ContainsFunc(c.Named(), b.Same) {
			return fi.readFrom(&c, b, use)
		}
	}
	return errors.New("the found image cannot be read any more")
}

// checkSynced returns an error if the image may lack a write before b, which its checksums would not show.
func (c *foundCopy) checkSynced(b snapshot.Snapshot) error {
	synced := c.log.Start.Hard.Checkpoint
	unsynced := fmt.Errorf("the found image was last synced at record number %d, before the snapshot", synced)
	switch {
	case synced >= b.Seq:
		return nil
	case c.log.Start.Last.Seq < b.Seq:
		return unsynced
	}
	return c.log.Log.Outlines(synced+1, b.Seq, func(o journal.Outline) error {
		if o.Kind.ChangesImage() {
			return unsynced
		}
		return nil
	})
}

// readFrom verifies the image with the checksums of its last checkpoint, not with the newest. A block that was written
// later is then unreadable if the journal has lost its old content. Earlier old contents precede the checkpoint in the
// same journal, or else the store's stamp confirms them.
func (fi foundImages) readFrom(c *foundCopy, b snapshot.Snapshot, use func(*snapshot.View, func() error) error) error {
	st, stamp, id := c.log.Store, apply.SumsStamp(c.log.Start.Hard.Image), fi.v.UUID()
	if err := c.checkSynced(b); err != nil {
		return err
	}
	if st.LogsElsewhere() && !st.StampConfirms(id, stamp, c.End()) {
		return errUnconfirmed
	}
	img, err := fi.v.host.openAtCheckpoint(c)
	if err != nil {
		return err
	}
	defer img.Close() // nothing was written
	if unsummed, err := img.Unsummed(0, min(b.Size, img.Size()), 1); err != nil || len(unsummed) > 0 {
		return cmp.Or(err, errUnverified)
	}
	verified := func() error {
		if img.SumsLosses() > 0 {
			return errUnverified
		}
		return cmp.Or(img.GivenUp(), st.Err())
	}
	return c.read(b, img, func(v *snapshot.View) error { return use(v, verified) })
}

// openAtCheckpoint opens a found image for reading, with the checksums of its last checkpoint.
func (h *Host) openAtCheckpoint(c *foundCopy) (*image.Image, error) {
	table, err := c.log.Store.Sums.OpenAt(c.log.Log.Volume(), apply.SumsStamp(c.log.Start.Hard.Image))
	if err != nil {
		return nil, fmt.Errorf("open the checksums of the found image: %w", err)
	}
	img, _, err := h.OpenImage(image.Options{Path: c.handle, Size: c.log.Image.Size, Grow: c.log.Image.Grow})
	if err != nil {
		table.Close()
		return nil, err
	}
	img.UseSums(table)
	return img, nil
}

func (c *foundCopy) read(b snapshot.Snapshot, img *image.Image, use func(*snapshot.View) error) error {
	st := c.log.Store
	fetched, err := st.Snapshots.Log(datadir.FetchedID(c.log.Log.Volume()))
	if err != nil {
		return err
	}
	return c.Read(b, img, fetched, func() (snapshot.Scratch, error) { return st.Scratch() }, use)
}

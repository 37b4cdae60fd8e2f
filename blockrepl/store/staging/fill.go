package staging

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server that reads an archive for a restore. Does: on each member, applies that server's batches of
// changes, each once and in the order of their numbers. Goes to: the staging image.
//
// Each batch carries Spec.Volume, and every run of a restore uses another volume id. So a staging image accepts batches
// only from the run that called Begin last, and is complete only if none of those batches is missing.

var errNotBegun = errors.New("the restored image is lost, or another run of the restore has taken it over")

// Progress describes a staging image that a restore fills with batches.
type Progress struct {
	Volume record.VolumeID `json:"volume,omitzero"` // as in the Spec; zero if there is no such staging image
	Note   string          `json:"note,omitempty"`  // the last note that the restore has sent
}

// Start describes how a run of a restore begins its staging image.
type Start struct {
	SizeBytes int64 `json:"size_bytes"`
	DataBytes int64 `json:"data_bytes"` // the space to reserve
	// Keep is the Progress.Volume of the staging image to continue, or zero to begin with an empty image.
	Keep record.VolumeID `json:"keep,omitzero"`
	Note string          `json:"note,omitempty"`
}

// Batch is a part of the content of a staging image, which a restore sends.
type Batch struct {
	Key, Volume record.VolumeID // as in the Spec
	Number      uint64          // from 0
	Changes     []image.Change
	Note        string // unless it is "", it replaces Progress.Note once the changes are applied
	Last        bool
}

// Progress returns how far a restore has got with the staging image of a key.
func (ds *Images) Progress(ctx context.Context, key record.VolumeID) (Progress, error) {
	d, err := ds.lock(ctx, key, false)
	if d == nil {
		return Progress{}, err
	}
	defer ds.unlock(d)
	return Progress{d.spec.Volume, d.note}, nil
}

// Begin prepares a staging image for batch 0 of a run of a restore. It keeps the content of an earlier run only if
// s.Keep asks for that.
func (ds *Images) Begin(ctx context.Context, o Spec, s Start) error {
	d, err := ds.lock(ctx, o.Key, true)
	if d == nil {
		return errors.Join(err, errTooLate)
	}
	defer ds.unlock(d)
	switch {
	case s.Keep.IsZero():
		err = ds.discard(d)
	case d.img == nil || d.spec.Volume != s.Keep || d.spec.Source != o.Source || d.img.Size() != s.SizeBytes:
		return errNotBegun // Sweep deletes the staging image
	}
	if err == nil {
		err = ds.prepare(d, o, 0, s.SizeBytes, func() (err error) {
			d.img, err = ds.server.OpenEmpty(d.path, o.Key, s.SizeBytes, s.DataBytes)
			return err
		})
	}
	if err != nil {
		return errors.Join(err, ds.drop(o.Key, d))
	}
	d.next = 0
	d.note = s.Note
	d.wake()
	return nil
}

// Put applies a batch to its staging image, once the batches before it are applied. The last batch makes the image
// complete. After a disk error the staging image is deleted. A batch that comes a second time changes nothing.
func (ds *Images) Put(ctx context.Context, b *Batch) error {
	d, err := ds.awaitBatch(ctx, b)
	if err != nil {
		return err
	}
	defer ds.unlock(d)
	if b.Number < d.next {
		return nil
	}
	if err = ds.server.CheckSpace(d.img); err == nil {
		err = d.img.Apply(b.Changes)
	}
	if err == nil && b.Last {
		err = d.img.Sync()
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write the restored image: %w", err), ds.drop(b.Key, d))
	}
	d.next++
	if b.Note != "" {
		d.note = b.Note
	}
	d.wake()
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d.complete = b.Last
	return nil
}

// awaitBatch waits until the batches before b are applied, and returns their staging image locked.
func (ds *Images) awaitBatch(ctx context.Context, b *Batch) (*stagingImage, error) {
	for {
		d, err := ds.lock(ctx, b.Key, false)
		if d == nil {
			return nil, errors.Join(err, errNotBegun)
		}
		ours := d.img != nil && d.spec.Volume == b.Volume
		moved := d.moved
		if ours && d.next >= b.Number {
			return d, nil
		}
		ds.unlock(d)
		if !ours {
			return nil, errNotBegun
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for the restore's batches before batch number %d: %w", b.Number, ctx.Err())
		}
	}
}

// wake makes the batches that wait for d check again whether they are next. The caller has locked d.
func (d *stagingImage) wake() {
	if d.moved != nil {
		close(d.moved)
	}
	d.moved = make(chan struct{})
}

// Holds reports whether the staging image of a Spec has the bytes p at off.
func (ds *Images) Holds(ctx context.Context, o Spec, p []byte, off int64) bool {
	d, _ := ds.lock(ctx, o.Key, false)
	if d == nil {
		return false
	}
	defer ds.unlock(d)
	if d.img == nil || d.spec.Volume != o.Volume {
		return false
	}
	has := record.Alloc(len(p))
	defer record.Free(has)
	hole, err := d.img.ReadUnlessHole(has, off)
	return err == nil && !hole && bytes.Equal(has, p)
}

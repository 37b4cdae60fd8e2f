package staging

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the server that reads an archive, on any member. Does: applies its batches of changes, each once and in
// the order of their numbers. Goes to: the draft's image.
//
// Batches name the volume of their order, and every run of a restore has its own. So a draft takes batches only from
// the run that began it last, and is whole only if none of those is missing.

var errNotBegun = errors.New("the restored image is lost, or another run of the restore has taken it over")

// Progress describes a draft that is filled by batches.
type Progress struct {
	Volume record.VolumeID `json:"volume,omitzero"` // of its order; zero if there is no such draft
	Note   string          `json:"note,omitempty"`  // the last that its filler has sent
}

// Start describes the beginning of a run.
type Start struct {
	SizeBytes int64 `json:"size_bytes"`
	DataBytes int64 `json:"data_bytes"` // the space to book
	// Keep is the Progress.Volume of the draft to continue, or zero for an empty one.
	Keep record.VolumeID `json:"keep,omitzero"`
	Note string          `json:"note,omitempty"`
}

// Batch is a part of a draft's content.
type Batch struct {
	Key, Volume record.VolumeID // as in the Spec
	Number      uint64          // from 0
	Changes     []image.Change
	Note        string // unless it is "", it replaces Progress.Note once the changes are applied
	Last        bool
}

// Progress describes the draft of a key.
func (ds *Images) Progress(ctx context.Context, key record.VolumeID) (Progress, error) {
	d, err := ds.lock(ctx, key, false)
	if d == nil {
		return Progress{}, err
	}
	defer ds.unlock(d)
	return Progress{d.spec.Volume, d.note}, nil
}

// Begin readies a draft for batch 0 of an order.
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
		return errNotBegun // Sweep deletes it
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

// Put applies a batch once the ones before it are applied. The last one makes the draft whole. After an error of the
// disk, the draft is deleted.
func (ds *Images) Put(ctx context.Context, b *Batch) error {
	d, err := ds.awaitBatch(ctx, b)
	if err != nil {
		return err
	}
	defer ds.unlock(d)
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

// awaitBatch returns the locked draft when b is its next batch.
func (ds *Images) awaitBatch(ctx context.Context, b *Batch) (*stagingImage, error) {
	for {
		d, err := ds.lock(ctx, b.Key, false)
		if d == nil {
			return nil, errors.Join(err, errNotBegun)
		}
		ours := d.img != nil && d.spec.Volume == b.Volume && d.next <= b.Number
		moved := d.moved
		if ours && d.next == b.Number {
			return d, nil
		}
		ds.unlock(d)
		if !ours {
			return nil, errNotBegun
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for the batches before number %d: %w", b.Number, ctx.Err())
		}
	}
}

// wake ends the wait of the batches of a locked draft.
func (d *stagingImage) wake() {
	if d.moved != nil {
		close(d.moved)
	}
	d.moved = make(chan struct{})
}

// Holds reports whether the draft of an order has p at off.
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

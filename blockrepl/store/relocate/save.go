package relocate

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Comes from: an image that was deleted while it is open. Does: moves it to a new file under its old path, without
// queuing behind other moves. Goes to: move.go.

// Save copies an open image whose file was deleted to twin, a new file for the same path, and returns nil once img uses
// that file. It calls twin.Discard in any case. It gives up if fewer than marginBytes stay free.
func Save(ctx context.Context, img *image.Image, twin *image.Twin, gate *pacer.Gate, marginBytes int64, patience time.Duration) error {
	t := saving{img, twin, marginBytes}
	defer t.Close()
	return run(ctx, t, gate, patience, new(atomic.Int64))
}

// saving implements Target.
type saving struct {
	img    *image.Image
	twin   *image.Twin
	margin int64
}

func (t saving) Images() (from, to *image.Image) { return t.img, t.twin.Image }
func (t saving) Relatives() []*image.Image       { return nil }
func (t saving) Commit() (bool, error)           { return t.twin.Commit() }
func (t saving) Close()                          { t.twin.Discard() }

func (t saving) CheckSpace() error {
	if u, err := t.twin.Usage(); err == nil && u.Free < t.margin {
		return image.ErrNoSpace
	}
	return nil
}

package server

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Comes from: init and restore, through package refill. Does: keeps, zeroes or loads the local image of a
// volume that does not exist yet. Goes to: the state machine, which creates the volume on this server alone.

// Loader supplies the content of an InitCopy. Init calls one of its methods.
type Loader interface {
	// LoadImage overwrites the whole image of a volume that has not been created yet.
	LoadImage(context.Context, *image.Image) error
	// LoadVolume writes to an existing volume as a client.
	LoadVolume(context.Context) error
}

// Init sets the volume's initial content. mode is client.InitKeep, InitZero or InitCopy; only
// the last uses from.
func (v *Volume) Init(ctx context.Context, mode string, from Loader) (out client.InitReport, err error) {
	view, err := v.ViewSoon(ctx)
	if err != nil {
		return out, err
	}
	if v.img == nil {
		return out, fmt.Errorf("%w: %w", replica.ErrRefused, v.closed())
	}
	if !v.initializing.CompareAndSwap(false, true) {
		return out, fmt.Errorf("%w: another init is under way", replica.ErrRefused)
	}
	defer v.initializing.Store(false)
	if !view.Blank && mode == client.InitCopy {
		if err := from.LoadVolume(ctx); err != nil {
			return out, err
		}
		return client.InitReport{Volume: v.Name(), Content: mode, SizeBytes: v.Size(), Existed: true}, nil
	}
	if !view.Blank {
		return out, fmt.Errorf("%w: the volume exists, in epoch %v", replica.ErrRefused, view.Epoch)
	}
	defer v.in.post(replica.InitEnd{}) // even if only the reply to InitStart was lost
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.InitStart{ID: id} }); err != nil {
		return out, err
	}
	if err := v.prepareImage(ctx, mode, from); err != nil {
		return out, err
	}
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Init{ID: id} }); err != nil {
		return out, err
	}
	v.checkpointer.Ask(1) // a swapped image goes undetected until the first checkpoint
	return client.InitReport{Volume: v.Name(), Content: mode, SizeBytes: v.published.size.Load()}, nil
}

// prepareImage writes the image's initial content. It has exclusive access: after InitStart this server
// neither creates the volume nor joins one created elsewhere. Holding the applier is a second guard, which
// also blocks a resync because that starts by resetting the applier.
func (v *Volume) prepareImage(ctx context.Context, mode string, from Loader) error {
	v.applier.Hold()
	defer v.applier.Release()
	switch mode {
	case client.InitZero:
		return v.img.ZeroAll(ctx, nil)
	case client.InitKeep:
		if err := v.forgetSums(); err != nil { // it may have been filled since it was opened
			return err
		}
	case client.InitCopy:
		if err := from.LoadImage(ctx, v.img); err != nil {
			return err
		}
	}
	return v.img.Sync() // the image's writer may not have synced it
}

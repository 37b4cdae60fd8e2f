package uploader

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
)

// Comes from: proof.go, before it compares any content. Does: reports a difference if restores follow a history that the
// volume has left. Goes to: the next round, which abandons that history and stores the difference for the standbys.

// proveHistory returns nil if a restore of the newest state follows the volume's history. It does not ask the store if
// base and the volume's last record are proven already.
func (a *Archiver) proveHistory(ctx context.Context, base archive.BaseName) error {
	last, state := a.up.Proof(), a.v.State()
	if at, err := a.v.Journal().Position(state.Committed); err == nil && last.IsOf(base) && last.Matches(at, last.Digest) {
		return nil
	}
	stray, err := a.archive().FindStray(ctx, records{a})
	if err != nil {
		return err
	}
	if stray == nil {
		a.proving.strays = archive.StrayWatch{}
		return nil
	}
	if err := a.host.Service.Twin(); err != nil {
		return fmt.Errorf("%w: %w", archive.ErrStrayEnd, err)
	}
	if err := a.proving.strays.Confirm(stray); err != nil {
		return err
	}
	a.up.GiveUp(stray)
	d := archive.HistoryDifference(stray.First, stray.Contradicted, state.Size, a.host.Wall().UTC())
	a.changeProof(ctx, func(p *archive.Proof) {
		p.Differences = archive.WithDifference(p.Differences, d)
		if p.IsOf(base) { // only another base ends a difference
			a.proving.mending.Store(&archive.Mending{Base: base})
		}
	})
	return ErrDiffers
}

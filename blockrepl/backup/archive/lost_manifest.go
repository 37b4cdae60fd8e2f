package archive

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: an archive whose manifest is lost or damaged. Does: rebuilds the manifest from the bases and log
// segments. Goes to: the manifest's readers. The next sender stores a new one.

// ManifestOrRebuilt reads the volume's manifest. If it has to rebuild the manifest, lost is the reason.
func (a *Archive) ManifestOrRebuilt(ctx context.Context) (h *Manifest, lost, err error) {
	h, err = a.Manifest(ctx)
	if !errors.Is(err, objstore.ErrMissing) && !errors.Is(err, objstore.ErrCorrupt) {
		return h, nil, err
	}
	bases, listed := a.Bases(ctx)
	if listed != nil {
		return nil, nil, listed
	}
	for _, name := range slices.Backward(bases) {
		b, unread := a.Base(ctx, name)
		if unread != nil && !IsDamage(unread) {
			return nil, nil, unread
		}
		if unread == nil {
			return &Manifest{Version: ManifestVersion, Volume: a.Volume, Name: b.Name, Size: b.Size, Written: time.Unix(0, b.Time).UTC(), Rebuilt: b.At.Seq}, err, nil
		}
	}
	return nil, nil, err // without a base nothing can be restored
}

package restorer

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restores. Does: explains a failure that a thief may have caused. Goes to: package archive.

// withTamperingHint adds the hint to use --as-of to an error about missing or damaged objects, if the bucket has
// earlier versions of them. suspects are the volumes in which the damage lies.
func withTamperingHint(ctx context.Context, s *server.Server, place client.ArchivePlace, err error, suspects ...record.VolumeID) error {
	if !archive.IsDamage(err) && !errors.Is(err, restore.ErrNoBase) && !errors.Is(err, restore.ErrGap) {
		return err
	}
	store, key, unopened := s.OpenArchive(place)
	if unopened != nil {
		return err
	}
	if hint := s.TamperingHint(ctx, store, key, suspects...); hint != "" {
		return fmt.Errorf("%w; %s", err, hint)
	}
	return err
}

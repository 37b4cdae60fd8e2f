package populate

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restores. Does: explains a failure that a thief may have caused, and protects a running restore from a
// pruning elsewhere. Goes to: package archive.

// withTamperingHint adds the hint to use --as-of to an error about missing or damaged objects, if the bucket has
// earlier versions of them. suspects are the volumes in which the damage lies.
func withTamperingHint(ctx context.Context, s *server.Server, place client.ArchivePlace, err error, suspects ...record.VolumeID) error {
	if !archive.IsDamage(err) && !errors.Is(err, archive.ErrNoBase) && !errors.Is(err, archive.ErrGap) {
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

// startReading notes that a restore into the named volume reads plan, so that no pruning deletes what it needs. The
// servers ask each other for that, and a pruning elsewhere finds a pin in the archive.
func (s *Service) startReading(ctx context.Context, plan *planned, name string) (stop func()) {
	s.reading.Store(plan, name)
	unpin := func() {}
	if o := s.server.Host().Archiving.Options(); o != nil && o.Keep.Elsewhere {
		unpin = plan.Pin(ctx)
	}
	return func() {
		unpin()
		s.reading.Delete(plan)
	}
}

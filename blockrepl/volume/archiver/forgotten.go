package archiver

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
)

// Comes from: `backup wait`. Does: reads where the archive ends, because a machine that was put back in time with its
// memory has no other sign of that. Goes to: the command's verdict, and the next round.

// EndsOutside reports whether the archive ends with records that this server does not have. It returns
// ErrUnrestorable if the store has lost an object with which a restore begins. s may be nil.
func (s *Switch) EndsOutside(ctx context.Context) (bool, error) {
	var a *Archiver
	if s != nil {
		a = s.now.Load()
	}
	if a == nil || s.Status() == nil {
		return false, errors.New("the server does not archive the volume")
	}
	stored := a.archive()
	stored.Gate = nil // a command waits for the answer
	shared := a.sharedState()
	unaudited := shared == nil && a.losses.awaitAudit()
	outside, err := stored.EndsOutside(ctx, records{a})
	if shared != nil && errors.Is(err, archive.ErrMissing) { // an unwritten clone has no manifest
		err = nil
	}
	if outside {
		a.auditWanted.Store(true) // so that the next round reads the archive too
	} else if err == nil {
		err = a.readFirstObjects(ctx, stored, shared)
	}
	switch {
	case isLoss(err):
		a.noteLoss()
		return false, fmt.Errorf("%w: %w", ErrUnrestorable, err)
	case err == nil && !outside && unaudited:
		return false, fmt.Errorf("%w: the store has lost an object, and no audit has found the backup complete since", ErrUnrestorable)
	}
	return outside, err
}

// Disagrees reports whether this server archives the volume, and has not found its own history at the archive's end.
func (s *Switch) Disagrees() bool {
	a := s.now.Load()
	return a != nil && a.keepsRecords.Load() && !a.up.Agrees()
}

package uploader

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: audits, and the pruning after a base (full backup). Does: counts the expired bases, and notices that the
// store refuses to delete them. Goes to: the status.

// noteExpired counts the expired bases for the status. Pruning happens only after a new base, so a sender that has not
// pruned since its start asks the store once whether it could.
func (a *Archiver) noteExpired(ctx context.Context, bases []archive.BaseName, now time.Time) {
	expired := a.o.Keep.Expired(bases, a.host.Wall())
	switch {
	case expired == 0 && !a.base.madeAt.Equal(now):
		a.setUnpruned(nil)
	case expired > 0 && a.o.Keep.Prunes() && !a.base.triedDeleting:
		err := a.up.Archive.TryDeleting(ctx)
		a.base.triedDeleting = err == nil || errors.Is(err, objstore.ErrUndeletable)
		a.setUnpruned(err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.status.ExpiredBases = expired
}

// notePruning notes the result of a pruning that has deleted that many objects. It returns err, unless err is the
// store's refusal to delete, which the status reports and which must not delay the uploads.
func (a *Archiver) notePruning(deleted int, err error) error {
	refused := errors.Is(err, objstore.ErrUndeletable)
	if deleted > 0 {
		a.host.Service.Recount(a.v.UUID())
	}
	if deleted > 0 || refused {
		a.base.triedDeleting = true
		a.setUnpruned(err)
	}
	if refused {
		a.v.Warn("expired backups stay in the archive", "archive", a.o.Store.String(), "err", err)
		return nil
	}
	return err
}

// setUnpruned reports err in the status if it is the store's refusal to delete, and otherwise clears that report.
func (a *Archiver) setUnpruned(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.status.Unpruned = ""
	if errors.Is(err, objstore.ErrUndeletable) {
		a.status.Unpruned = "expired backups stay in the archive, because " + err.Error() +
			`; allow the servers to delete, or set prune = "elsewhere" and run "blockrepl backup prune" with other keys`
	}
}

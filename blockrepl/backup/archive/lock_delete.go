package archive

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: everything that deletes backups. Does: deletes only while the lock is held, and no base has been stored since
// the garbage was listed. Goes to: the store.
//
// Acquiring a lapsed lock again is not enough, because a base from the meantime may reuse chunks that were garbage before.
// A request that is already on its way cannot be recalled. So the names of chunks are retired first (retired.go).

// ErrOvertaken means that a list of garbage is outdated.
var ErrOvertaken = errors.New("the deletion of old backups has stopped, because its lock expired during a pause, and a server stored a base (full backup) meanwhile")

// BeginPlanning forgets earlier lapses of the lock. Call it before listing the garbage.
func (l *Lock) BeginPlanning(ctx context.Context) error {
	err := l.Renew(ctx)
	l.lapse = nil
	l.stopped = err
	return err
}

// Delete deletes an object of a backup, and renews the lock. Calls may be concurrent. Delete a chunk only within Retire.
func (l *Lock) Delete(ctx context.Context, name string) error {
	if err := l.mayDelete(ctx); err != nil {
		return err
	}
	err := objstore.DeleteBackup(objstore.NoteRetries(ctx, &l.unconfirmed), l.a.Store, name)
	if err != nil && !objstore.IsFinal(err) {
		l.unconfirmed.Store(true)
	}
	return err
}

// mayDelete returns an error unless the listed garbage may still be deleted. Every later call returns that error too.
func (l *Lock) mayDelete(ctx context.Context) error {
	l.deleting <- struct{}{}
	defer func() { <-l.deleting }()
	if l.stopped == nil {
		l.stopped = l.renewForDeleting(ctx)
	}
	return l.stopped
}

func (l *Lock) renewForDeleting(ctx context.Context) error {
	err := l.Renew(ctx)
	if err == nil && l.lapse != nil {
		err = l.a.Store.List(ctx, l.a.Dir(objstore.BasesDir), "", func(base objstore.Object) error {
			if base.Time.After(*l.lapse) {
				return ErrOvertaken
			}
			return nil
		})
		l.lapse = nil
	}
	if err == nil && l.age() > lockLate {
		return fmt.Errorf("the deletion of old backups has stopped, because renewing its lock took more than %v", lockLate)
	}
	return err
}

// TryDeleting returns ErrUndeletable if the keys may not delete the volume's bases. It deletes a name that no object
// has.
func (a *Archive) TryDeleting(ctx context.Context) error {
	return objstore.DeleteBackup(ctx, a.Store, objstore.Join(a.Dir(objstore.BasesDir), "none"))
}

package archive

import (
	"context"
	"errors"
	"fmt"
)

// Comes from: everything that deletes backups. Does: deletes only while the lock is held, and no base has been stored since
// the garbage was listed. Goes to: the store.
//
// Acquiring a lapsed lock again is not enough, because a base from the meantime may reuse chunks that were garbage before.
// A request that is already on its way cannot be recalled. If it removes such a chunk, the servers' audit finds the loss.

// errOvertaken means that a list of garbage is outdated.
var errOvertaken = errors.New("the deletion of old backups has stopped, because its lock expired during a pause, and a server stored a base (full backup) meanwhile; " +
	"the servers will check that base, or you can check it now with `blockrepl backup verify`")

// beginPlanning forgets earlier lapses of the lock. Call it before listing the garbage.
func (l *Lock) beginPlanning(ctx context.Context) error {
	err := l.Renew(ctx)
	l.lapse = nil
	l.stopped = err
	return err
}

// announceDeletions notes in the stored lock that chunks are being deleted. If the lock is left behind, even its own server
// then waits until it expires.
func (l *Lock) announceDeletions(ctx context.Context) error {
	if l.deletes {
		return nil
	}
	if err := l.mayDelete(ctx); err != nil { // the rewrite would hide a lapse
		return err
	}
	l.deleting <- struct{}{}
	defer func() { <-l.deleting }()
	l.deletes = true
	return l.rewrite(ctx)
}

// delete deletes an object of a backup, and renews the lock. Calls may be concurrent.
func (l *Lock) delete(ctx context.Context, name string) error {
	if err := l.mayDelete(ctx); err != nil {
		return err
	}
	err := deleteBackup(ctx, l.a.Store, name)
	if err == nil {
		return l.mayDelete(ctx) // a deletion that has come too late is no success
	}
	if !final(err) {
		l.inFlight.Store(true)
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
		err = l.a.Store.List(ctx, l.a.dir(basesDir), "", func(base Object) error {
			if base.Time.After(*l.lapse) {
				return errOvertaken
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

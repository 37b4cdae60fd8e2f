package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/leftover"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the end of a removed volume's retention, or a command that ends it early. Does: deletes the kept data.
// Goes to: the catalog, the image file, the journal.

// Expire deducts passed from the retention of each removed volume, and deletes those that have expired. It spares
// former copies that their volumes may need, and volumes that were undeleted but are not yet restored here. If an entry
// cannot be written, its retention stays unchanged.
func (l *Volumes) Expire(ctx context.Context, passed time.Duration) {
	l.mu.Lock()
	save := l.retention.advance(passed)
	l.mu.Unlock()
	for _, e := range l.in(datadir.EntryRemoved) {
		if passed == 0 && e.Left > nothingKept {
			continue
		}
		held := e.Left <= passed && l.mayDiscard(ctx, &e, false) != nil // check before locking the name, because this asks the volume's members
		done, err := l.lockNames(ctx, e.Name)
		if err != nil {
			return
		}
		if now, ok := l.Entry(e.UUID); ok && now.State == datadir.EntryRemoved {
			undeleted := l.awaitsRestore(&now)
			if !KeepsNothing(&now) {
				now.Left -= max(passed, nothingKept)
			}
			if held || now.Left <= nothingKept && undeleted {
				now.Left = expiryEvery // keep it until the next call of Expire, which checks again
			}
			switch {
			case now.Left <= nothingKept:
				err = l.discard(&now)
			case save:
				err = l.Keep(now)
			default:
				l.keepInMemory(now)
			}
		}
		done()
		if err != nil {
			l.Logger.Warn("removed volume", "volume", e.Name, "uuid", e.UUID.String(), "err", err)
		}
	}
}

// discardAll permanently deletes a removed volume on all its servers before it expires. An unreachable server keeps it
// until it expires. discardAll refuses to delete a former copy that its volume is known to need, because the advice for
// a full disk leads operators to delete former copies.
func (l *Volumes) discardAll(ctx context.Context, e *datadir.Entry, r *Removal) error {
	if !r.Skip.Loss {
		if objection, ok := errors.AsType[*leftover.Objection](l.mayDiscard(ctx, e, false)); ok && objection.Needed {
			return finding.Errorf("%w: the former copy %s is kept, since %w; repair the volume as `%v` advises; or, to destroy the data that only this copy has, add --accept-loss",
				ErrInUse, e.Aside(e.Name), objection, finding.Run("status", e.Name))
		}
	}
	if r.DryRun {
		return nil
	}
	var deleted []record.ServerID
	for _, id := range append(roster.Without(e.Members, l.ID), l.ID) { // this server last, so that the command can be retried here
		if !l.answers(id) {
			continue
		}
		if _, err := discardPart.Call(ctx, l.Relay, id, subject{*e}); err != nil && len(deleted) > 0 {
			return fmt.Errorf("%w: the volume is deleted only on %s: %w; type the same command again", ErrIncomplete, roster.Names(deleted), err)
		} else if err != nil {
			return err
		}
		deleted = append(deleted, id)
	}
	return nil
}

// lockRemoved keeps the undeletion and the early deletion of a volume apart, across the cluster. A claim on the volume's
// name would not do, because a new volume may have or want that name. The lock may fail; copies.go makes that safe.
func (l *Volumes) lockRemoved(ctx context.Context, id record.VolumeID) (unlock func()) {
	return l.Directory.Lock(ctx, "undelete or delete "+id.String())
}

// DiscardCopyEarly permanently deletes this server's copy of a removed volume, for space, and never another server's.
// It needs a majority. Unless the other members can undelete the volume with all its writes, it lists the volume as gone,
// as an expiry does.
func (l *Volumes) DiscardCopyEarly(ctx context.Context, e *datadir.Entry) error {
	return l.whileRemoved(ctx, e, func(d directory.Volume) error {
		if e.Shadows || !l.othersSuffice(ctx, &d) { // the tombstone that Bury leaves would keep this server from rejoining
			return l.discardHere(ctx, e)
		}
		return l.unlessUndeleted(ctx, e, func(now *datadir.Entry) error {
			if err := l.deleteData(now); err != nil {
				return err
			}
			return l.Bury(now)
		})
	})
}

// whileRemoved calls f with a volume's entry in the directory, once a majority has confirmed that it is removed.
func (l *Volumes) whileRemoved(ctx context.Context, e *datadir.Entry, f func(directory.Volume) error) error {
	defer l.lockRemoved(ctx, e.UUID)()
	if err := l.Directory.CatchUp(ctx, false); err != nil { // this server may have missed that the volume was undeleted
		return err
	}
	done, err := l.command(ctx, e.UUID)
	if err != nil {
		return err
	}
	defer done()
	d, _ := l.listing(e.UUID)
	if !d.IsRemoved() || d.Pending {
		return errUndeleted(e)
	}
	return f(d)
}

func errUndeleted(e *datadir.Entry) error {
	return fmt.Errorf("%w: volume %s has just been undeleted", ErrInUse, e.Name)
}

// discardHere permanently deletes a removed volume or a former copy on this server only.
func (l *Volumes) discardHere(ctx context.Context, e *datadir.Entry) error {
	return l.unlessUndeleted(ctx, e, l.discard)
}

// unlessUndeleted locks a removed volume's name, and calls discard if this server still keeps the volume. It refuses once
// this server knows of an undelete, which may have counted the copy.
func (l *Volumes) unlessUndeleted(ctx context.Context, e *datadir.Entry, discard func(*datadir.Entry) error) error {
	return l.Locked(ctx, e.Name, func() error {
		now, _ := l.Entry(e.UUID)
		switch {
		case now.State != datadir.EntryRemoved:
			return nil
		case l.awaitsRestore(&now):
			return errUndeleted(e)
		}
		return discard(&now)
	})
}

// discard permanently deletes the data of a removed volume, and lists the volume as gone.
func (l *Volumes) discard(e *datadir.Entry) error {
	if err := l.deleteData(e); err != nil {
		return err
	}
	if d, _ := l.listing(e.UUID); d.State == directory.Removed && !d.Pending && d.Has(l.ID) {
		d.State = directory.Gone
		l.put(d)
	}
	return l.Bury(e)
}

// deleteData deletes the image and the records of a removed volume.
func (l *Volumes) deleteData(e *datadir.Entry) error {
	if err := l.checkDiskAnswers(e); err != nil {
		return err
	}
	if path := e.Path(l.Data); !disks.IsDevice(path) {
		err := l.RemoveImage(e.Aside(path))
		if err == nil && KeepsNothing(e) && e.OwnImage && l.imageOwner(path) == "" {
			err = l.RemoveImage(path)
		}
		if err != nil {
			return err
		}
	}
	if err := l.Server.DropRecords(e.UUID); err != nil {
		return err
	}
	l.Logger.Info("a removed volume is deleted for good", "volume", e.Name, "uuid", e.UUID.String())
	return nil
}

// Bury drops the catalog entry of a deleted volume. If a [[volume]] section created the volume, the entry stays as a
// tombstone, so that the section does not create it again.
func (l *Volumes) Bury(e *datadir.Entry) error {
	if !e.Shadows {
		return l.forget(e)
	}
	e.State = datadir.EntryGone
	return l.Keep(*e)
}

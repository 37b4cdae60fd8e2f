package uploader

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
)

// Comes from: `backup wait`, through forgotten.go. Does: reads the objects with which a restore begins. If one is lost,
// others may be lost too, so the server vouches for nothing until an audit has passed. Goes to: audit_demands.go.

// ErrUnrestorable means that an object of the newest backup is or was missing, damaged, or in cold storage.
var ErrUnrestorable = errors.New("the backup may not be restorable until the servers have mended it")

func isLoss(err error) bool {
	return archive.IsDamage(err) || errors.Is(err, objstore.ErrCold) || errors.Is(err, restore.ErrUnshared)
}

// readFirstObjects reads the description and the newest base's own object. shared is the result of sharedState.
func (a *Archiver) readFirstObjects(ctx context.Context, stored *archive.Archive, shared *archive.SameAs) error {
	if a.stored.Load() != nil {
		if _, err := stored.Description(ctx); err != nil {
			return fmt.Errorf("read the volume's description: %w", err)
		}
	}
	if shared != nil {
		origin := *stored
		origin.Volume = shared.Origin.Volume
		_, err := origin.Manifest(ctx)
		if isLoss(err) { // nobody mends the manifest of a removed origin, and a restore may work without it
			_, err = restore.PlanShared(ctx, stored, shared.Origin)
		}
		return err
	}
	a.mu.Lock()
	usable := a.usable
	a.mu.Unlock()
	if usable == nil { // the status shows that
		return nil
	}
	_, err := stored.Base(ctx, *usable)
	return err
}

// noteLoss has the next round and the next describeStep read the store, and replace what it has lost.
func (a *Archiver) noteLoss() {
	a.demands.demandAfterLoss(time.Now())
	a.auditWanted.Store(true)
	a.rereadDescription.Store(true)
}

package archiver

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
)

// Comes from: `backup wait`, through forgotten.go. Does: reads the objects with which a restore begins. If one is lost,
// others may be lost too, so the server vouches for nothing until an audit has passed. Goes to: the rounds, which run
// that audit, because the listings of a large volume take longer than a request may.

// ErrUnrestorable means that an object of the newest backup is or was missing, damaged, or in cold storage.
var ErrUnrestorable = errors.New("the backup may not be restorable until the servers have mended it")

// losses counts how often `backup wait` has found an object lost. Invariant: audited <= auditing <= found.
type losses struct {
	found    atomic.Uint64
	auditing uint64        // the value of found when the rounds last forced an audit; only the rounds use it
	audited  atomic.Uint64 // the value of auditing when an audit last passed
}

func (l *losses) awaitAudit() bool { return l.audited.Load() != l.found.Load() }

func isLoss(err error) bool {
	return archive.IsDamage(err) || errors.Is(err, archive.ErrCold) || errors.Is(err, archive.ErrUnshared)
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
			_, err = stored.PlanShared(ctx, shared.Origin)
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
	a.losses.found.Add(1)
	a.auditWanted.Store(true)
	a.rereadDescription.Store(true)
}

// beginLossAudit makes the audits of the volume and of its snapshots due if a loss was found since the last call.
func (a *Archiver) beginLossAudit() {
	if found := a.losses.found.Load(); found != a.losses.auditing {
		a.losses.auditing = found
		a.audited.time = time.Time{}
		a.snapshots.checked = time.Time{}
	}
}

// endLossAudit lets the server vouch again once both audits have run, and the volume's audit has passed.
func (a *Archiver) endLossAudit() {
	if !a.audited.time.IsZero() && a.audited.suspect == nil && !a.snapshots.checked.IsZero() {
		a.losses.audited.Store(a.losses.auditing)
	}
}

package uploader

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the end of the sender's rounds. Does: finds out who keeps expired backups in the archive, and makes up
// for the pruning when the last of them has let go. Goes to: the status.

// heldEvery is the longest interval between two checks while something keeps expired backups.
const heldEvery = 5 * time.Minute

// holdsCheck is the state of the last check. Only the archiver's rounds use it.
type holdsCheck struct {
	time    time.Time
	base    archive.BaseName // the usable base at that check
	expired int              // the number of expired bases at that check
	held    bool             // something has kept expired backups, and they have not been pruned since
}

// isDue reports whether the holds must be checked again, given the usable base and the number of expired bases.
func (c *holdsCheck) isDue(base archive.BaseName, expired int, every time.Duration, now time.Time) bool {
	changed := base != c.base || expired != c.expired
	return c.held && (changed || now.Sub(c.time) >= every) || expired > 0 && changed
}

func (a *Archiver) tendHolds(ctx context.Context, now time.Time) error {
	usable, ok := a.usableBase()
	a.mu.Lock()
	expired := a.status.ExpiredBases
	a.mu.Unlock()
	c := &a.holds
	if !ok || !c.isDue(usable, expired, min(heldEvery, a.o.Bases/4), now) {
		return nil
	}
	keep := a.retention(ctx).WithAbandoned(a.up.Abandonments())
	if keep.Age == 0 { // this server does not know the snapshots yet
		return nil
	}
	*c = holdsCheck{now, usable, expired, c.held}
	holds, err := retention.Holds(ctx, a.up.Archive, a.v.Name(), keep, a.host.Wall())
	if err != nil {
		holds = []client.ArchiveHold{unknownHold(err)}
	}
	a.setHolds(holds)
	switch {
	case len(holds) > 0:
		c.held = true
	case !keep.Prunes():
		c.held = false
	case c.held && a.mayPruneNow(now):
		return a.pruneNow(ctx, keep, now)
	}
	return nil
}

func (a *Archiver) mayPruneNow(now time.Time) bool {
	// A base in progress holds this server's lock, and the store may not list a base that has just been made.
	return a.hasSoundBase() && a.base.copy == nil && a.snapshots.copying == nil && now.Sub(a.base.madeAt) >= listingLag
}

// hasSoundBase reports whether no audit or proof speaks against the newest base. Otherwise an expired base may be the last
// one that can be restored.
func (a *Archiver) hasSoundBase() bool {
	base, usable := a.usableBase()
	proof := a.up.Proof()
	differs := proof.IsOf(base) && proof.Differs()
	return usable && a.audited.suspect == nil && !differs
}

// pruneNow prunes without waiting for the next base (full backup), which an idle volume never gets.
func (a *Archiver) pruneNow(ctx context.Context, keep retention.Keep, now time.Time) error {
	lock, err := a.up.Archive.Lock(ctx, a.host.Self.String())
	if errors.Is(err, archive.ErrLocked) {
		return nil
	}
	if err != nil {
		return err
	}
	err = a.notePruning(retention.Prune(ctx, a.up.Archive, lock, keep, a.host.Wall()))
	if err := errors.Join(err, lock.Release(ctx)); err != nil {
		return err
	}
	a.holds.held = false
	a.audited.time = time.Time{}
	a.snapshots.checked = time.Time{}
	return a.audit(ctx, now)
}

func (a *Archiver) setHolds(holds []client.ArchiveHold) {
	var held *client.HeldBackups
	if len(holds) > 0 {
		held = &client.HeldBackups{Volume: a.v.Name(), UUID: a.v.UUID().String(), Checked: a.host.Wall().UTC(), Holds: holds}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.status.Held = held
}

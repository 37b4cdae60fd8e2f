package retention

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the setting lock. Does: keeps all objects of a volume's living backup protected by object lock.
// Goes to: retainer_pass.go, and the status.
//
// The promise is that the objects which restore the newest state or a named snapshot stay undeletable for at least
// Retention.For from now. So every moment stays restorable for that long after it was the newest.
//
// Time is divided into periods of half that length. An object that is stored or extended in one period is locked until
// Retention.For after the end of the next period. So each needed object costs one request per period, and the servers
// have a whole period to make that request.

// Living names the states of a volume whose objects must stay locked.
type Living struct {
	// Base is the base from which the newest state is restored. If it is nil, the last base in the store stands in.
	Base      *archive.BaseName
	Snapshots []archive.Snapshot
	// SameAs is set for a clone that shares its origin's backup, or has done so.
	SameAs *archive.SameAs
	// Planned is optional. It is a plan of SameAs.Origin that the caller has just made, and saves listing the origin again.
	Planned *SharedPlan

	shared *SharedPlan // if set, the volume is a clone's origin, and Base restores this state, the only one to lock
}

// redoEvery bounds how often a Retainer extends all objects again because it has found one without retention.
const redoEvery = 24 * time.Hour

// Retainer keeps the living backup of one volume locked. Only Requests is safe for concurrent use.
type Retainer struct {
	objstore.Retention
	// Requests counts the requests that have extended the retention of an object.
	Requests atomic.Uint64

	redo     bool       // the store has refused retention, so objects may have been stored without it
	unlocked error      // names an object that was found without retention, until all objects have been extended again
	redone   time.Time  // when all objects were last extended because of unlocked
	weak     string     // an object that was found in this period with a weaker mode than Mode, or ""
	checked  record.Seq // the locks of the log segments up to this number have been read back
	// extended holds the hashed names of the objects that an unfinished pass has locked until extendedUntil, so that the
	// next attempt does not pay for them again.
	extended      map[uint64]bool
	extendedUntil time.Time

	origin      *Retainer // locks the objects that a clone shares; nil until it is needed
	awaited     string    // the name of the shared snapshot's own base, if the last pass did not find that base
	independent time.Time // the Until of the period in which a clone was found to need its origin no longer
}

// Extend locks the objects of the living backup that no server has locked in this period yet, and checks a sample of
// the others. It returns until when all of them are locked, and the weakest mode among them.
//
// If the archive lacks the state that a clone shares, Extend returns restore.ErrUnshared with the lock of the clone's own
// objects.
func (r *Retainer) Extend(ctx context.Context, a *archive.Archive, living Living, now time.Time) (objstore.ObjectLock, error) {
	has, err := r.extendVolume(ctx, a, living, now)
	mode, ofOrigin := r.extendOrigin(ctx, a, living, now) // even after an error, which may concern only one object
	if mode.IsWeakerThan(has.Mode) {
		has.Mode = mode
	}
	return has, cmp.Or(err, ofOrigin)
}

// extendVolume is Extend for the objects of a's volume alone.
func (r *Retainer) extendVolume(ctx context.Context, a *archive.Archive, living Living, now time.Time) (objstore.ObjectLock, error) {
	lockable, err := objstore.LockableOf(a.Store)
	if err != nil {
		return objstore.ObjectLock{}, err
	}
	p := &retentionPass{Retainer: r, a: a, lockable: lockable, living: living, now: now, until: r.Until(now)}
	if !r.extendedUntil.Equal(p.until) {
		r.extendedUntil = p.until
		r.extended = nil
		r.weak = ""
	}
	if err := r.extend(ctx, p); err != nil {
		r.redo = r.redo || objstore.IsRefusal(err)
		return objstore.ObjectLock{}, err
	}
	return objstore.ObjectLock{Mode: r.foundMode(), Until: p.until}, nil
}

// foundMode returns the weakest mode that was found in this period.
func (r *Retainer) foundMode() objstore.LockMode {
	if r.weak != "" {
		return objstore.Governance
	}
	return r.Mode
}

func (r *Retainer) extend(ctx context.Context, p *retentionPass) (err error) {
	if err := objstore.WithPatience(ctx, objstore.CallPatience, p.lockable.CheckLock); err != nil {
		return err
	}
	if err := p.recheckWeak(ctx); err != nil {
		return err
	}
	if err := p.run(ctx); err != nil {
		return err
	}
	if r.unlocked == nil {
		if r.unlocked, err = p.check(ctx); err != nil {
			return err
		}
	}
	if r.unlocked == nil || p.now.Sub(r.redone) < min(redoEvery, r.Period()) {
		return r.unlocked
	}
	r.redo = true
	r.redone = p.now
	r.unlocked = nil
	if err := p.run(ctx); err != nil {
		return err
	}
	r.unlocked, err = p.check(ctx)
	return cmp.Or(err, r.unlocked)
}

package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Comes from: the setting lock. Does: says how long object lock must protect an object, and keeps all objects of a
// volume's living backup protected. Goes to: retention_pass.go, and the status.
//
// The promise is that the objects which restore the newest state or a named snapshot stay undeletable for at least
// Retention.For from now. So every moment stays restorable for that long after it was the newest.
//
// Time is divided into periods of half that length. An object that is stored or extended in one period is locked until
// Retention.For after the end of the next period. So each needed object costs one request per period, and the servers
// have a whole period to make that request.

// LockMode is a mode of object lock.
type LockMode string

// The values of LockMode.
const (
	Compliance LockMode = "compliance" // nobody can remove the lock
	Governance LockMode = "governance" // a key with a special permission can
)

// Retention is the protection by object lock that the operator wants. The zero value stands for none.
type Retention struct {
	For  time.Duration
	Mode LockMode
}

// Period returns the interval between two extensions of an object's retention.
func (r Retention) Period() time.Duration { return (r.For / 2).Truncate(time.Second) }

// Until returns the end of the retention that an object gets at the time now.
func (r Retention) Until(now time.Time) time.Time {
	return now.Truncate(r.Period()).Add(2*r.Period() + r.For).Truncate(time.Second).UTC()
}

// IsOverdue reports whether a retention that ends at until should have been extended half a period ago.
func (r Retention) IsOverdue(until, now time.Time) bool { return until.Sub(now) < r.For+r.Period()/2 }

// Covers reports whether the object with this name gets retention when it is stored. Only the objects that a restore
// reads do, because locks and heartbeats are replaced often and would only cost space.
func (r Retention) Covers(name string) bool {
	parts := strings.Split(name, "/")
	switch {
	case r.For == 0:
		return false
	case len(parts) == 2:
		return slices.Contains([]string{manifestsDir, descriptionsDir, successorsDir}, parts[0])
	}
	return len(parts) == 4 && slices.Contains([]string{basesDir, chunksDir, segmentsDir, indexDir}, parts[2])
}

// ErrNoLock means that the store cannot protect objects from deletion.
var ErrNoLock = errors.New("the bucket has no object lock")

// Lockable is a Store that may have object lock.
type Lockable interface {
	// WithRetention returns a Store for the same objects that locks each new object which r covers.
	WithRetention(r Retention) Store
	// CheckLock returns ErrNoLock unless object lock is enabled. The methods below must not be called before it has
	// succeeded, because a store that does not know their requests may take them for uploads.
	CheckLock(ctx context.Context) error
	// Retain locks the present version of an object at least until that time, or returns ErrMissing.
	Retain(ctx context.Context, name string, mode LockMode, until time.Time) error
	// RetainedUntil returns when the lock of an object's present version ends, or zero if it has none.
	RetainedUntil(ctx context.Context, name string) (time.Time, error)
}

func lockableOf(s Store) (Lockable, error) {
	lockable, ok := withoutRetries(s).(Lockable)
	if !ok {
		return nil, fmt.Errorf("%s is no bucket, and so has no object lock", s)
	}
	return lockable, nil
}

// WithRetention returns a Store for the objects of s that locks the new objects of backups.
func WithRetention(s Store, r Retention) (Store, error) {
	lockable, err := lockableOf(s)
	if err != nil {
		return nil, err
	}
	return WithRetries(lockable.WithRetention(r), callPatience, nil), nil
}

// TryRetention checks that the store has object lock, and that the keys may set and read an object's retention. It
// leaves a small object behind, which is locked for a minute.
func TryRetention(ctx context.Context, s Store, r Retention) error {
	lockable, err := lockableOf(s)
	if err != nil {
		return err
	}
	if err := lockable.CheckLock(ctx); err != nil {
		return err
	}
	name := join(manifestsDir, newTrialDir(), "locked")
	until := time.Now().Add(time.Minute).Truncate(time.Second)
	if err := s.Put(ctx, name, trialContent, true); err != nil {
		return err
	}
	if err := lockable.Retain(ctx, name, r.Mode, until); err != nil {
		return err
	}
	has, err := lockable.RetainedUntil(ctx, name)
	if err == nil && has.Before(until) {
		return fmt.Errorf("%s accepts a retention for %s, but does not keep it, or the keys may not read it", s, name)
	}
	return cmp.Or(err, deleteLeftovers(ctx, s, manifestsDir, strings.TrimPrefix(name, manifestsDir+"/")))
}

// Living names the states of a volume whose objects must stay locked.
type Living struct {
	// Base is the base from which the newest state is restored. If it is nil, the last base in the store stands in.
	Base      *BaseName
	Snapshots []Snapshot
}

// redoEvery bounds how often a Retainer extends all objects again because it has found one without retention.
const redoEvery = 24 * time.Hour

// Retainer keeps the living backup of one volume locked. Only Requests is safe for concurrent use.
type Retainer struct {
	Retention
	// Requests counts the requests that have extended the retention of an object.
	Requests atomic.Uint64

	redo     bool      // the store has refused retention, so objects may have been stored without it
	unlocked error     // names an object that was found without retention, until all objects have been extended again
	redone   time.Time // when all objects were last extended because of unlocked
	// extended holds the hashed names of the objects that an unfinished pass has locked until extendedUntil, so that the
	// next attempt does not pay for them again.
	extended      map[uint64]bool
	extendedUntil time.Time
}

// Extend locks the objects of the living backup that no server has locked in this period yet, and checks a sample of
// the others. It returns until when all of them are locked.
func (r *Retainer) Extend(ctx context.Context, a *Archive, living Living, now time.Time) (time.Time, error) {
	lockable, err := lockableOf(a.Store)
	if err != nil {
		return time.Time{}, err
	}
	p := &retentionPass{Retainer: r, a: a, lockable: lockable, living: living, now: now, until: r.Until(now)}
	if err := r.extend(ctx, p); err != nil {
		r.redo = r.redo || IsRefusal(err)
		return time.Time{}, err
	}
	return p.until, nil
}

func (r *Retainer) extend(ctx context.Context, p *retentionPass) (err error) {
	if err := withPatience(ctx, callPatience, p.lockable.CheckLock); err != nil {
		return err
	}
	if err := p.run(ctx); err != nil {
		return err
	}
	if r.unlocked == nil {
		if r.unlocked, err = p.sample(ctx); err != nil {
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
	r.unlocked, err = p.sample(ctx)
	return cmp.Or(err, r.unlocked)
}

// withPatience retries a call that is no method of Store, as WithRetries would.
func withPatience(ctx context.Context, wait time.Duration, call func(context.Context) error) error {
	return (&retrying{wait: wait, notify: func(error) {}}).retry(ctx, call)
}

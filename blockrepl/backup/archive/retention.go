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

	"github.com/blockrepl/blockrepl/journal/record"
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

func (m LockMode) isWeakerThan(other LockMode) bool { return m == Governance && other == Compliance }

// ObjectLock is the lock of one or more objects. The zero value stands for none.
type ObjectLock struct {
	Mode  LockMode
	Until time.Time
}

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
func (r Retention) Covers(name string) bool { return r.For > 0 && isLockable(name) }

// lockFor returns the lock of an object that is stored now, or false if the object gets none.
func (r Retention) lockFor(name string, now time.Time) (ObjectLock, bool) {
	switch {
	case r.Covers(name), r.For > 0 && isReceipt(name):
		return ObjectLock{r.Mode, r.Until(now)}, true
	case r.For > 0 && strings.HasSuffix(name, "/"+lockTrial):
		return ObjectLock{r.Mode, now.Add(lockTrialFor / 2).Truncate(time.Second)}, true
	}
	return ObjectLock{}, false
}

func isLockable(name string) bool {
	parts := strings.Split(name, "/")
	if len(parts) == 2 {
		return slices.Contains([]string{manifestsDir, descriptionsDir, successorsDir}, parts[0])
	}
	return len(parts) == 4 && slices.Contains([]string{basesDir, chunksDir, segmentsDir, indexDir}, parts[2])
}

// ErrNoLock means that the store cannot protect objects from deletion.
var ErrNoLock = errors.New("the bucket has no object lock")

// errNeverLocked is the ErrNoLock of a store that knows object lock, and says that this bucket has none. Any other
// ErrNoLock may come from a proxy that does not know the request.
var errNeverLocked = fmt.Errorf("%w", ErrNoLock)

// Lockable is a Store that may have object lock.
type Lockable interface {
	// WithRetention returns a Store for the same objects that locks each new object which r covers.
	WithRetention(r Retention) Store
	// CheckLock returns ErrNoLock unless object lock is enabled. The methods below must not be called before it has
	// succeeded, because a store that does not know their requests may take them for uploads.
	CheckLock(ctx context.Context) error
	// Retain locks the present version of an object at least until want.Until, or returns ErrMissing. It returns the mode
	// that the lock has then, because a store does not change the mode of a lock.
	Retain(ctx context.Context, name string, want ObjectLock) (LockMode, error)
	// LockOf returns the lock of an object's present version.
	LockOf(ctx context.Context, name string) (ObjectLock, error)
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

// TryRetention leaves a small object called lockTrial behind, which is locked for lockTrialFor.
const (
	lockTrial    = "locked"
	lockTrialFor = 2 * time.Minute
)

// TryRetention checks that the store has object lock, and that the keys may set, extend and read an object's retention.
// s must come from WithRetention.
func TryRetention(ctx context.Context, s Store, r Retention) error {
	lockable, err := lockableOf(s)
	if err != nil {
		return err
	}
	if err := lockable.CheckLock(ctx); err != nil {
		return err
	}
	name := join(manifestsDir, newTrialDir(), lockTrial)
	if err := s.Put(ctx, name, trialContent, true); err != nil {
		return err
	}
	want := ObjectLock{r.Mode, time.Now().Add(lockTrialFor).Truncate(time.Second)}
	extend := func() error {
		_, err := lockable.Retain(ctx, name, want)
		return err
	}
	if store, ok := lockable.(redating); ok {
		err = store.tryExtension(ctx, name, extend)
	} else {
		err = extend()
	}
	if err != nil {
		return err
	}
	has, err := lockable.LockOf(ctx, name)
	if err == nil && has.Until.Before(want.Until) {
		return fmt.Errorf("%s accepts a retention for %s, but does not keep it, or the keys may not read it", s, name)
	}
	if has.Mode.isWeakerThan(r.Mode) {
		return fmt.Errorf("%s locks new objects only in the mode %s; remove the bucket's default retention, or set lock_mode=%[2]s", s, has.Mode)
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

	redo     bool       // the store has refused retention, so objects may have been stored without it
	unlocked error      // names an object that was found without retention, until all objects have been extended again
	redone   time.Time  // when all objects were last extended because of unlocked
	weak     string     // an object that was found in this period with a weaker mode than Mode, or ""
	checked  record.Seq // the locks of the log segments up to this number have been read back
	// extended holds the hashed names of the objects that an unfinished pass has locked until extendedUntil, so that the
	// next attempt does not pay for them again.
	extended      map[uint64]bool
	extendedUntil time.Time
}

// Extend locks the objects of the living backup that no server has locked in this period yet, and checks a sample of
// the others. It returns until when all of them are locked, and the weakest mode among them.
func (r *Retainer) Extend(ctx context.Context, a *Archive, living Living, now time.Time) (ObjectLock, error) {
	lockable, err := lockableOf(a.Store)
	if err != nil {
		return ObjectLock{}, err
	}
	p := &retentionPass{Retainer: r, a: a, lockable: lockable, living: living, now: now, until: r.Until(now)}
	if !r.extendedUntil.Equal(p.until) {
		r.extendedUntil = p.until
		r.extended = nil
		r.weak = ""
	}
	if err := r.extend(ctx, p); err != nil {
		r.redo = r.redo || IsRefusal(err)
		return ObjectLock{}, err
	}
	return ObjectLock{r.foundMode(), p.until}, nil
}

// foundMode returns the weakest mode that was found in this period.
func (r *Retainer) foundMode() LockMode {
	if r.weak != "" {
		return Governance
	}
	return r.Mode
}

func (r *Retainer) extend(ctx context.Context, p *retentionPass) (err error) {
	if err := withPatience(ctx, callPatience, p.lockable.CheckLock); err != nil {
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

// withPatience retries a call that is no method of Store, as WithRetries would.
func withPatience(ctx context.Context, wait time.Duration, call func(context.Context) error) error {
	return (&retrying{wait: wait, notify: func(error) {}}).retry(ctx, call)
}

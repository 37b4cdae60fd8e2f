package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Comes from: the setting lock. Does: says which objects object lock must protect, and for how long. Goes to:
// s3_retention.go, and retention.Retainer, which explains the periods.

// LockMode is a mode of object lock.
type LockMode string

// The values of LockMode.
const (
	Compliance LockMode = "compliance" // nobody can remove the lock
	Governance LockMode = "governance" // a key with a special permission can
)

// IsWeakerThan reports whether a lock of mode m is easier to remove than one of the other mode.
func (m LockMode) IsWeakerThan(other LockMode) bool { return m == Governance && other == Compliance }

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
func (r Retention) Covers(name string) bool { return r.For > 0 && IsLockable(name) }

// archive.LockFor returns the lock of an object that is stored now, or false if the object gets none.
func (r Retention) lockFor(name string, now time.Time) (ObjectLock, bool) {
	switch {
	case r.Covers(name), r.For > 0 && isReceipt(name):
		return ObjectLock{r.Mode, r.Until(now)}, true
	case r.For > 0 && strings.HasSuffix(name, "/"+lockTrial):
		return ObjectLock{r.Mode, now.Add(lockTrialFor / 2).Truncate(time.Second)}, true
	}
	return ObjectLock{}, false
}

// ErrNoLock means that the store cannot protect objects from deletion.
var ErrNoLock = errors.New("the bucket has no object lock")

// ErrNeverLocked is the ErrNoLock of a store that knows object lock, and says that this bucket has none. Any other
// ErrNoLock may come from a proxy that does not know the request.
var ErrNeverLocked = fmt.Errorf("%w", ErrNoLock)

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

// LockableOf returns s without its retries, or an error if s is no bucket.
func LockableOf(s Store) (Lockable, error) {
	lockable, ok := WithoutRetries(s).(Lockable)
	if !ok {
		return nil, fmt.Errorf("%s is no bucket, and so has no object lock", s)
	}
	return lockable, nil
}

// WithRetention returns a Store for the objects of s that locks the new objects of backups.
func WithRetention(s Store, r Retention) (Store, error) {
	lockable, err := LockableOf(s)
	if err != nil {
		return nil, err
	}
	return WithRetries(lockable.WithRetention(r), CallPatience, nil), nil
}

// TryRetention leaves a small object called lockTrial behind, which is locked for lockTrialFor.
const (
	lockTrial    = "locked"
	lockTrialFor = 2 * time.Minute
)

// TryRetention checks that the store has object lock, and that the keys may set, extend and read an object's retention.
// s must come from WithRetention.
func TryRetention(ctx context.Context, s Store, r Retention) error {
	lockable, err := LockableOf(s)
	if err != nil {
		return err
	}
	if err := lockable.CheckLock(ctx); err != nil {
		return err
	}
	name := Join(ManifestsDir, newTrialDir(), lockTrial)
	if err := s.Put(ctx, name, trialContent, true); err != nil {
		return err
	}
	want := ObjectLock{r.Mode, time.Now().Add(lockTrialFor).Truncate(time.Second)}
	extend := func() error {
		_, err := lockable.Retain(ctx, name, want)
		return err
	}
	if store, ok := lockable.(Redating); ok {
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
	if has.Mode.IsWeakerThan(r.Mode) {
		return fmt.Errorf("%s locks new objects only in the mode %s; remove the bucket's default retention, or set lock_mode=%[2]s", s, has.Mode)
	}
	return cmp.Or(err, DeleteLeftovers(ctx, s, ManifestsDir, strings.TrimPrefix(name, ManifestsDir+"/")))
}

func (m LockMode) forS3() minio.RetentionMode { return minio.RetentionMode(strings.ToUpper(string(m))) }

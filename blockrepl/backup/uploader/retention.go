package uploader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: a job of its own, if the archive has the setting lock. Does: has the sending server keep the volume's
// living backup under object lock. Goes to: retention.Retainer, and the status.

const (
	// retainersMax bounds the volumes whose retention a server extends at the same time.
	retainersMax = 2
	// retainEveryMax is the longest time after which a server notices that a new period of retention has begun.
	retainEveryMax = time.Hour
	// retainRetry bounds the backoff after a failure.
	retainRetry = 5 * time.Minute
)

// retaining is the state of the job that extends the retention.
type retaining struct {
	job      *jobs.Job // nil without the setting lock
	retainer retention.Retainer
	wanted   atomic.Bool                          // the archive may have objects that the last pass has not seen
	planned  atomic.Pointer[retention.SharedPlan] // from a clone's check, until the next step takes it

	// Archiver.mu guards the fields below.
	since  time.Time           // since when this server has had the task; zero while another server has it
	has    objstore.ObjectLock // the result of the last successful pass
	failed error               // the error of the last pass
	shares bool                // has includes the objects that the volume shares with its origin
}

// omitsShared reports whether the volume has begun to share its origin's backup since the last pass began.
func (r *retaining) omitsShared(stored *archive.Description) bool {
	return stored != nil && stored.SameAs != nil && !r.shares
}

func (a *Archiver) addRetentionJob() {
	if a.o.Lock.For == 0 {
		return
	}
	every := min(a.o.Lock.Period()/8, retainEveryMax)
	a.retaining.retainer.Retention = a.o.Lock
	a.retaining.job = a.jobs.Add(jobs.Kind{Name: "extend the lock of the backups", Routine: true, Every: every, Gap: tickEvery,
		Retry: backoff.Between(min(a.o.Every, every), min(retainRetry, every)), Limit: func() int { return retainersMax },
		Warn: "the backups are not protected by object lock"}, a.retainStep)
}

// wantRetention asks for a pass soon, because the archive has a new base or description, or has just been audited.
func (a *Archiver) wantRetention() {
	if r := &a.retaining; r.job != nil {
		r.wanted.Store(true)
		if r.job.State().Failures == 0 {
			r.job.Wake()
		}
	}
}

// retainShared asks for a pass with the plan of a clone's check, because the state may be restored from another base now.
func (a *Archiver) retainShared(state archive.SharedState, plan *restore.Plan) {
	if a.retaining.job != nil {
		a.retaining.planned.Store(retention.SharedPlanOf(state, plan))
		a.wantRetention()
	}
}

// retains reports whether extending the retention is this server's task. It is if the server is the sender, or has uploaded
// an object without its lock.
func (a *Archiver) retains() bool {
	return a.leftOut() == "" && a.stored.Load() != nil && (a.isSender() || a.role.sender.Load() != nil && a.archive().UnlockedUpload() != nil)
}

func (a *Archiver) retainStep(ctx context.Context) error {
	r := &a.retaining
	planned := r.planned.Swap(nil)
	retains := a.retains()
	if retains && r.retainer.HasNewSharedBase(ctx, a.o.Store) {
		r.wanted.Store(true)
	}
	now := time.Now()
	living, due := a.beginRetaining(retains, now)
	if !due {
		return nil
	}
	living.Planned = planned
	has, err := r.retainer.Extend(ctx, a.archive(), living, now)
	if ctx.Err() != nil {
		return nil
	}
	switch {
	case !errors.Is(err, restore.ErrUnshared):
	case living.SameAs.Lasts():
		a.auditWanted.Store(true) // which gives the clone backups of its own
	default: // the clone is getting them already
		err = nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err == nil || showsNoLock(err) || !showsNoLock(r.failed) { // an outage of the store does not make a missing lock return
		r.failed = err
	}
	if err == nil {
		r.has = has
	}
	return err
}

// beginRetaining notes whether this server has the task, and reports whether a pass is due.
func (a *Archiver) beginRetaining(retains bool, now time.Time) (living retention.Living, due bool) {
	r := &a.retaining
	stored := a.stored.Load()
	a.mu.Lock()
	defer a.mu.Unlock()
	if !retains || stored == nil {
		r.since = time.Time{}
		r.has = objstore.ObjectLock{}
		r.failed = nil
		return living, false
	}
	if r.since.IsZero() || r.omitsShared(stored) {
		r.since = now
		r.has = objstore.ObjectLock{}
	}
	r.shares = stored.SameAs != nil
	wanted := r.wanted.Swap(false) || r.failed != nil || a.archive().UnlockedUpload() != nil
	living = retention.Living{Base: a.usable, Snapshots: stored.Snapshots, SameAs: stored.SameAs}
	return living, wanted || r.has.Mode != a.o.Lock.Mode || !r.has.Until.Equal(a.o.Lock.Until(now))
}

// retainUnlocked asks for a pass soon if an object was uploaded without its lock.
func (a *Archiver) retainUnlocked() {
	if a.retaining.job != nil && a.archive().UnlockedUpload() != nil {
		a.wantRetention()
	}
}

// lockStatusLocked returns the lock that this server has found in the store, or nil unless the lock is this server's task.
func (a *Archiver) lockStatusLocked(now time.Time) *client.ArchiveLock {
	r := &a.retaining
	unlocked := a.archive().UnlockedUpload()
	if r.since.IsZero() && unlocked == nil {
		return nil
	}
	has := r.has
	failed := cmp.Or(unlocked, r.failed)
	if showsNoLock(failed) {
		has = objstore.ObjectLock{}
	}
	problem := cmp.Or(lockProblem(a.o.Lock, r.since, has, failed, now), objstore.ReceiptProblem(a.archive().Store))
	if r.omitsShared(a.stored.Load()) {
		has = objstore.ObjectLock{}
	}
	return &client.ArchiveLock{Mode: string(has.Mode), Seconds: int64(a.o.Lock.For.Seconds()), Until: has.Until,
		Requests: r.retainer.Requests.Load(), Problem: problem}
}

// showsNoLock reports whether err shows that objects lack their lock, rather than that the store does not answer.
func showsNoLock(err error) bool {
	return objstore.IsRefusal(err) || errors.Is(err, objstore.ErrUnlocked)
}

var errWeakMode = errors.New("objects of the backups are locked only in the mode governance, and the servers may not change that, so the store's " +
	"administrator can delete them; give the archive a new address, or set lock_mode=governance; see docs/backup/thieves.md")

// lockProblem returns why the backups lack the wanted protection, or "". The server has had the task since that time,
// has last found that lock on the backups, and its last attempt has ended with failed. A failure that may pass by
// itself is no problem until the extension is overdue.
func lockProblem(want objstore.Retention, since time.Time, has objstore.ObjectLock, failed error, now time.Time) string {
	until := has.Until
	why := "the server has not finished extending it"
	if failed != nil {
		why = failed.Error()
	}
	switch {
	case showsNoLock(failed):
		return "the backups are not protected by object lock: " + why
	case until.IsZero() && now.Sub(since) > want.Period()/2:
		return "the object lock of the backups may be missing or about to lapse: " + why
	case !until.IsZero() && want.IsOverdue(until, now):
		return fmt.Sprintf("the object lock of the backups ends at %s, and should have been extended: %s", client.FormatTime(until), why)
	case !until.IsZero() && has.Mode != want.Mode:
		return errWeakMode.Error()
	}
	return ""
}

package uploader

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
)

// Comes from: each round of the sending server. Does: makes a base (full backup) in the background when one is due.
// Goes to: package archive.

// baseWork is the schedule and state of a volume's bases (full backups).
type baseWork struct {
	notBefore time.Time        // no base starts before this time, which ends the backoff
	made      archive.BaseName // the last base that this server made
	madeAt    time.Time
	trusted   time.Time // when a round last found the image free of suspicion, or this server became the sender
	copy      *archive.Copy
	copied    chan error         // delivers the copy's result; capacity 1; nil after the result is received
	cancel    context.CancelFunc // stops the copy
	failed    error              // error of the last attempt
	tries     int                // consecutive failed attempts
	// triedDeleting is set once this server knows whether the store lets it delete expired backups.
	triedDeleting bool
	// lost is set from when an audit finds the usable base damaged or gone, until an audit finds another.
	lost bool
}

var errRollsBack = errors.New("the volume is in the middle of a rollback")

// baseDue reports whether a new base (full backup) is needed, because the newest records have no usable base or only an
// old one.
func (a *Archiver) baseDue(now time.Time) bool {
	if now.Before(a.base.notBefore) || a.v.Filling() != "" { // during a rollback or restore, the base would mix old and new content
		return false
	}
	end, _ := a.up.End()
	if end.Seq < a.v.LastBreak() { // the base would begin before the break, and be of no use
		return false
	}
	base, ok := a.usableBase()
	if s := a.audited.suspect; s != nil && !s.confirmed && s.name != base {
		return false // a newer base may just not be fully listed yet
	}
	// A new base is due if the last one is from before this volume's activation as a standby, because this volume's own
	// standbys skip the time when it was a standby.
	if o := a.origin(); o != nil && base.At.Seq < o.Since {
		return true
	}
	// Abs, because a wrong clock may have dated the base in the future.
	return !ok || a.isMendingDue() || end.Pos != base.At && a.host.Wall().Sub(time.Unix(0, base.Time)).Abs() >= a.o.Bases
}

// makeBase starts a base (full backup) if one is due, or publishes the base in progress once its copy has finished.
func (a *Archiver) makeBase(ctx context.Context, now time.Time) error {
	b := &a.base
	if b.copy == nil {
		if !a.baseDue(now) {
			return nil
		}
		if !a.audited.time.Equal(now) {
			a.audited.time = time.Time{}
			if err := a.audit(ctx, now); err != nil || !a.baseDue(now) { // a fresh audit may show that another server has made the base
				return err
			}
		}
		return a.beginBase(ctx, now)
	}
	if b.copied != nil {
		select {
		case err := <-b.copied:
			b.copied = nil
			if err != nil {
				return a.endBase(now, errors.Join(err, b.copy.Cancel(ctx)))
			}
		default:
			return nil
		}
	}
	if a.v.Fills() == nil && a.v.Filling() != "" { // a rollback that began under an older release, which Copy.Finish cannot detect
		return a.endBase(now, errors.Join(errRollsBack, b.copy.Cancel(ctx)))
	}
	base, deleted, err := b.copy.Finish(ctx, a.retention(ctx))
	if errors.Is(err, archive.ErrEarly) {
		return nil
	}
	if base == nil {
		return a.endBase(now, err)
	}
	err = a.notePruning(deleted, err)
	b.made = base.BaseName
	b.madeAt = now
	a.host.Logger.Info("the archive has a new base", "seq", uint64(base.At.Seq), "bytes", base.Bytes(), "deleted_objects", deleted)
	_ = a.endBase(now, nil)
	a.audited = auditState{}
	a.snapshots.checked = time.Time{}
	return errors.Join(err, a.audit(ctx, now))
}

func (a *Archiver) beginBase(ctx context.Context, now time.Time) error {
	select {
	case a.host.Service.bases <- struct{}{}:
	default:
		return nil // another volume's base is in progress
	}
	b := &a.base
	c, err := a.up.BeginCopy(ctx, a.setBaseObstacle)
	a.mu.Lock()
	a.status.BaseElsewhere = errors.Is(err, archive.ErrLocked)
	a.mu.Unlock()
	if err != nil {
		<-a.host.Service.bases
		a.retryBase(now)
		if errors.Is(err, archive.ErrLocked) {
			return nil
		}
		return err
	}
	a.copying()
	a.describer.Wake() // store the description now, because a restore from the first base needs the volume's options too
	src := &baseSource{a, a.v.State().ImageGen}
	b.copy = c
	b.copied, b.cancel = a.startCopy(ctx, func(ctx context.Context) error { return a.copyImage(ctx, c, src) })
	return nil
}

// startCopy runs work, which copies the base of the volume or of a snapshot, in the background. The caller must hold
// the semaphore Service.bases; startCopy releases it when work returns.
func (a *Archiver) startCopy(ctx context.Context, work func(context.Context) error) (done chan error, cancel context.CancelFunc) {
	ctx, cancel = context.WithCancel(ctx)
	done = make(chan error, 1)
	run := func(context.Context) { // work ends when the outer ctx does
		err := work(ctx)
		a.host.Service.Recount(a.v.UUID()) // a failed copy leaves chunks too
		<-a.host.Service.bases
		done <- err
		a.job.Wake() // nothing is restorable until a round has published the first base
	}
	if !a.jobs.Go(run) {
		run(ctx) // the volume is stopping, so work fails at once
	}
	return done, cancel
}

func (a *Archiver) copyImage(ctx context.Context, c *archive.Copy, src *baseSource) error {
	if err := a.host.Applier.Reach(ctx, c.From()); err != nil {
		return err
	}
	work := a.v.BeginWork("archive", src.Size())
	defer work.End()
	return c.Run(ctx, src, archive.CopyOptions{Progress: work.Reach, Mending: a.proving.mending.Load()}, src.upto)
}

// endBase cleans up after an attempt to make a base (full backup), and schedules a retry if the attempt failed.
func (a *Archiver) endBase(now time.Time, err error) error {
	a.base.cancel()
	a.base.copy = nil
	a.base.copied = nil
	a.base.failed = err
	a.copied(err)
	if err == nil {
		a.base.tries = 0
		return nil
	}
	a.retryBase(now)
	return err
}

// retryBase schedules the next attempt to make a base (full backup). The backoff starts short, because nothing is
// restorable without a base.
func (a *Archiver) retryBase(now time.Time) {
	a.base.tries++
	a.base.notBefore = now.Add(backoff.Between(2*a.o.Every, baseRetry).After(a.base.tries))
}

// copying notes for the status that a base (full backup) is being made.
func (a *Archiver) copying() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.makingBase = true
}

// copied notes for the status that the attempt to make a base has ended. It publishes err under the same lock, so that
// the status never looks healthy in between.
func (a *Archiver) copied(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.makingBase = false
	a.noBaseSince = time.Now()
	a.baseObstacle = ""
	if err != nil {
		a.status.Failure = "there is no new base: " + err.Error()
	}
}

// setBaseObstacle notes for the status the store's error after which the base is retrying. A nil err clears the note.
func (a *Archiver) setBaseObstacle(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.baseObstacle = ""
	if err != nil {
		a.baseObstacle = err.Error()
	}
}

// dropBase abandons the base (full backup) in progress. It tries only briefly to release the archive's lock, because a
// stopping server must not wait for the store. Otherwise the lock expires by itself.
func (a *Archiver) dropBase(ctx context.Context) {
	if b := &a.base; b.copy != nil {
		b.cancel()
		if b.copied != nil {
			<-b.copied
		}
		ctx, cancel := context.WithTimeout(ctx, tickEvery)
		defer cancel()
		_ = b.copy.Cancel(ctx)
		_ = a.endBase(time.Time{}, archive.ErrLocked)
		// Abandoning the base is not a failure, because another server takes over.
		b.failed = nil
		b.tries = 0
	}
}

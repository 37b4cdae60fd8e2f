package archiver

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
)

// Comes from: each round of the sending server. Does: makes a base in the background when one is due. Goes
// to: package archive.

// baseWork is the schedule and state of a volume's bases.
type baseWork struct {
	notBefore time.Time        // end of the backoff
	made      archive.BaseName // by this server
	madeAt    time.Time
	copy      *archive.Copy
	copied    chan error         // capacity 1; nil after the result is received
	cancel    context.CancelFunc // stops the copy
	failed    error              // error of the last attempt
	tries     int                // consecutive failed attempts
}

var errRollsBack = errors.New("the volume is in the middle of a rollback")

// baseDue reports whether the newest records have no usable base, or only an old one.
func (a *Archiver) baseDue(now time.Time) bool {
	if now.Before(a.base.notBefore) || a.v.Filling() != "" { // the base would hold a mixture
		return false
	}
	base, ok := a.usableBase()
	if s := a.audited.suspect; s != nil && !s.confirmed && s.name != base {
		return false // a newer base may just not be fully listed yet
	}
	if o := a.origin(); o != nil && base.At.Seq < o.Since { // its followers skip the time when it was a standby
		return true
	}
	end, _ := a.up.End()
	return !ok || end.Pos != base.At && a.host.Wall().Sub(time.Unix(0, base.Time)).Abs() >= a.o.Bases // a wrong clock may have dated it in the future
}

// makeBase starts a base that is due, or publishes one whose copy has finished.
func (a *Archiver) makeBase(ctx context.Context, now time.Time) error {
	b := &a.base
	if b.copy == nil {
		if !a.baseDue(now) {
			return nil
		}
		if !a.audited.time.Equal(now) {
			a.audited.time = time.Time{}
			if err := a.audit(ctx, now); err != nil || !a.baseDue(now) { // another server has made one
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
	if a.v.Fills() == nil && a.v.Filling() != "" { // a rollback that began before the upgrade, which Finish does not see
		return a.endBase(now, errors.Join(errRollsBack, b.copy.Cancel(ctx)))
	}
	base, deleted, err := b.copy.Finish(ctx, a.retention(ctx))
	if errors.Is(err, archive.ErrEarly) {
		return nil
	}
	if base == nil {
		return a.endBase(now, err)
	}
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
	c, err := a.up.BeginCopy(ctx, a.waitsFor)
	a.mu.Lock()
	a.status.BaseElsewhere = errors.Is(err, archive.ErrLocked)
	a.mu.Unlock()
	if err != nil {
		<-a.host.Service.bases
		if errors.Is(err, archive.ErrLocked) {
			b.notBefore = now.Add(baseRetry)
			return nil
		}
		a.retryBase(now)
		return err
	}
	a.copying()
	a.describer.Wake() // a restore from the first base needs the options too
	src := &baseSource{a, a.v.State().ImageGen}
	b.copy = c
	b.copied, b.cancel = a.startCopy(ctx, func(ctx context.Context) error { return a.copyImage(ctx, c, src) })
	return nil
}

// startCopy makes the base of the volume or of a snapshot in the background. The caller has taken Service.bases, which
// is released when work returns.
func (a *Archiver) startCopy(ctx context.Context, work func(context.Context) error) (done chan error, cancel context.CancelFunc) {
	ctx, cancel = context.WithCancel(ctx)
	done = make(chan error, 1)
	run := func(context.Context) { // ends with ctx
		err := work(ctx)
		<-a.host.Service.bases
		done <- err
		a.job.Wake() // nothing is restorable until a round has published the first base
	}
	if !a.jobs.Go(run) {
		run(ctx) // the volume stops, so it fails at once
	}
	return done, cancel
}

func (a *Archiver) copyImage(ctx context.Context, c *archive.Copy, src *baseSource) error {
	if err := a.host.Applier.Reach(ctx, c.From()); err != nil {
		return err
	}
	work := a.v.BeginWork("archive", src.Size())
	defer work.End()
	return c.Run(ctx, src, archive.CopyOptions{Progress: work.Reach, Version1: a.hasOldReader()}, src.upto)
}

// hasOldReader reports whether a server of 0.4.0 audits the archive too, and may take over the sending, or whether
// the operator has said that standbys of 0.4.0 follow it.
func (a *Archiver) hasOldReader() bool {
	return !a.v.MembersCan(wire.CanReadLayers) || a.o.OldStandbys != nil && *a.o.OldStandbys
}

// endBase cleans up after an attempt, and schedules a retry if it failed.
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

// retryBase schedules a retry with backoff. It starts short, because nothing is restorable without a base.
func (a *Archiver) retryBase(now time.Time) {
	a.base.tries++
	a.base.notBefore = now.Add(backoff.Between(2*a.o.Every, baseRetry).After(a.base.tries))
}

// copying marks a base as in progress.
func (a *Archiver) copying() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.copies = true
}

// copied marks the base as ended. It publishes err in the same step, so that the status never looks healthy
// in between.
func (a *Archiver) copied(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.copies = false
	a.waits = ""
	if err != nil {
		a.status.Failure = "there is no new base: " + err.Error()
	}
}

// waitsFor records the store error that the base is retrying, or clears it.
func (a *Archiver) waitsFor(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waits = ""
	if err != nil {
		a.waits = err.Error()
	}
}

// dropBase abandons the base in progress. A stopping server must not wait for the store, so the lock is left
// to expire unless it can be released at once.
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
		// another server takes over
		b.failed = nil
		b.tries = 0
	}
}

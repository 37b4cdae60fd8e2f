package archive

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the uploader, when a base is due. Does: copies the chunks while records continue to be sent,
// and publishes the base once the archive has all records that may have affected the copy. Goes to: the
// store.

// Copy is a base (full backup) in progress.
type Copy struct {
	u       *Uploader
	a       *Archive // the archive, set up to retry failed calls for as long as objstore.WorkPatience
	lock    *Lock
	from    record.Pos
	breaks  int
	bases   []BaseName // the existing bases, listed while the archive's lock was held
	present *StoredChunks
	partial *partial
	mending *Mending
	history History // as of the start
	base    *Base
	upto    record.Seq // the last record that may have affected the copy
}

// BeginCopy starts a base at the archive's end, or resumes one that any server left unfinished. It returns
// ErrLocked if another server is making one. BeginCopy and Finish must follow a Send on the same goroutine.
// notify is as for WithRetries.
func (u *Uploader) BeginCopy(ctx context.Context, notify func(error)) (*Copy, error) {
	lock, err := u.Archive.Lock(ctx, u.About().Server)
	if err != nil {
		return nil, err
	}
	a := *u.Archive
	a.Store = objstore.WithRetries(a.Store, objstore.WorkPatience, notify)
	c := &Copy{u: u, a: &a, lock: lock, from: u.manifest.End().Pos, breaks: u.breaks}
	if err := c.prepare(ctx); err != nil {
		return nil, errors.Join(err, lock.Release(ctx))
	}
	return c, nil
}

// prepare lists the bases and chunks that the store already has, and looks for an unfinished base to resume.
func (c *Copy) prepare(ctx context.Context) error {
	u := c.u
	bases, err := u.Archive.Bases(ctx)
	if err != nil {
		return err
	}
	newest, _ := u.Newest(bases)
	c.bases = bases
	c.history = u.History()
	after := max(newest.From.Seq+1, c.history.lastBreak) - 1 // an attempt from before a break may have read wrong blocks
	if c.present, err = u.Archive.reusableChunks(ctx); err != nil {
		return err
	}
	if c.partial, err = u.Archive.unfinished(ctx, after, u.About().Size, u.isOnTimeline); err != nil {
		return err
	}
	if c.partial != nil {
		c.from = c.partial.from
	}
	return nil
}

// isOnTimeline reports whether a position lies on the newest timeline and in the journal's history.
func (u *Uploader) isOnTimeline(at record.Pos) (bool, error) {
	if at.Seq < u.manifest.Timelines[len(u.manifest.Timelines)-1].From.Seq {
		return false, nil
	}
	if present, err := u.Journal.TimedPos(at.Seq); err == nil {
		return present.Pos == at, nil
	}
	if at.Seq >= u.manifest.End().Seq {
		return at == u.manifest.End().Pos, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), objstore.SilentMax)
	defer cancel()
	segments, err := u.Archive.Segments(ctx, at.Seq)
	if err != nil {
		return false, err
	}
	return u.Archive.connects(ctx, NewChains(segments), at, u.manifest.End().Pos)
}

// From returns the record number that the image must have applied before Run reads it.
func (c *Copy) From() record.Seq { return c.from.Seq }

// Resumes reports whether c continues an earlier attempt.
func (c *Copy) Resumes() bool { return c.partial != nil }

// Run uploads the volume's content, on any goroutine. upto returns the number of the last record that may have affected
// the data read so far.
func (c *Copy) Run(ctx context.Context, src Source, o CopyOptions, upto func() (record.Seq, error)) error {
	c.mending = o.Mending
	o.number = c.from.Seq
	o.findParent = c.findParent
	o.present = c.present
	o.partial = c.partial
	o.save = func(ctx context.Context, s *finishedRange) error {
		seq, err := upto()
		if err != nil {
			return err
		}
		if s.Upto, err = c.u.Journal.TimedPos(seq); err != nil {
			return err
		}
		s.from = c.from
		return c.a.putFinishedRange(ctx, s)
	}
	departure := c.departure(ctx)
	base, err := c.a.copyLocked(ctx, c.lock, src, o)
	if err != nil {
		return err
	}
	if top := len(base.Layers) - 1; departure != nil && top >= 0 && base.Layers[top].Number == c.from.Seq {
		base.Layers[top].Departure = departure
	}
	c.base = base
	c.upto, err = upto()
	if c.partial != nil {
		c.upto = max(c.upto, c.partial.upto.Seq)
	}
	return err
}

// copyLocked uploads the chunks of a base, and renews the lock meanwhile.
func (a *Archive) copyLocked(ctx context.Context, lock *Lock, src Source, o CopyOptions) (*Base, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var keeper sync.WaitGroup
	defer keeper.Wait()
	ended := make(chan struct{})
	defer close(ended)
	keeper.Go(func() { // ends with this call
		if err := lock.RenewUntil(ctx, ended); err != nil {
			cancel(err)
		}
	})
	base, err := a.CopyChunks(ctx, src, o)
	if err == nil {
		err = a.complete(ctx, base)
	}
	if why := context.Cause(ctx); err != nil && why != nil {
		return nil, why
	}
	return base, err
}

// ErrEarly means that the archive still lacks records that the base needs, or that its records end in the middle of a
// fill, such as a rollback. Call Finish again after the next Send.
var ErrEarly = errors.New("the archive lacks records that the base (full backup) needs; the base is finished once they are uploaded")

// errBroken means that the base is useless, because records after its start are missing.
var errBroken = errors.New("the archive got a gap in its records while the base (full backup) was made, so that base cannot be used")

// Pruning is the policy that deletes expired backups after each new base. retention.Keep implements it.
type Pruning interface {
	// PruneAfter deletes the expired objects under the lock l, and returns their number. made is the new base, and now
	// is the host's time.
	PruneAfter(ctx context.Context, a *Archive, l *Lock, made BaseName, abandoned Abandonments, now time.Time) (int, error)
	// PrunesElsewhere reports whether another process deletes the expired objects.
	PrunesElsewhere() bool
}

// Finish publishes the base and prunes the archive according to keep. Any result but ErrEarly ends the copy.
// If b is not nil, the base is stored and err concerns only the cleanup.
func (c *Copy) Finish(ctx context.Context, keep Pruning) (b *Base, deleted int, err error) {
	u := c.u
	timeline := u.manifest.Timelines[len(u.manifest.Timelines)-1]
	if c.breaks != u.breaks || timeline.From.Seq > c.from.Seq {
		return nil, 0, errors.Join(errBroken, c.a.dropFinishedRanges(ctx), c.Cancel(ctx))
	}
	if err := c.lock.Renew(ctx); err != nil {
		return nil, 0, errors.Join(err, c.Cancel(ctx))
	}
	// Publish the base only if the archive's last record is late enough, and lies in no fill. That record must also be
	// committed here, because this server knows the fills only that far, and another sender may be ahead.
	if timeline.To.Seq < c.upto || timeline.To.Seq > u.Journal.Committed() || hides(u.About().Fills, timeline.To.Seq) {
		return nil, 0, ErrEarly
	}
	c.base.Consistent = true
	c.base.BaseName = c.mending.nameAfter(BaseName{At: timeline.To.Pos, From: c.from, Time: timeline.To.Time}, c.bases)
	c.base.Name = u.manifest.Name
	c.base.Epoch = u.manifest.EpochAt(timeline.To.Seq)
	c.base.EpochSum = u.locate(timeline.To.Pos).EpochSum
	if err := c.publish(ctx); err != nil {
		return nil, 0, errors.Join(err, c.Cancel(ctx))
	}
	err = u.Archive.dropFinishedRanges(ctx)
	if err == nil { // rewrite the manifest first: a stale one could end before the pruned segments, which would look like lost records
		u.stored = nil
		err = u.write(ctx, u.manifest)
	}
	if err == nil {
		deleted, err = keep.PruneAfter(ctx, u.Archive, c.lock, c.base.BaseName, u.manifest.Abandonments, u.About().Written)
	}
	if (deleted > 0 || keep.PrunesElsewhere()) && err == nil {
		bases, listed := u.Archive.Bases(ctx)
		if err = listed; err == nil {
			u.manifest.Forget(bases)
			// Another server replaced the manifest; the next pruning drops the old timelines.
			if err = u.write(ctx, u.manifest); errors.Is(err, objstore.ErrExists) {
				err = nil
			}
		}
	}
	return c.base, deleted, errors.Join(err, c.lock.Release(ctx))
}

// publish stores the base. If a proven base has the same name, the stored manifest loses that proof first, because the
// proof would vouch for the new base after a crash.
func (c *Copy) publish(ctx context.Context) error {
	u := c.u
	if err := c.lock.renewForPublishing(ctx, c.base); err != nil {
		return err
	}
	if u.withdrawProof(c.base.BaseName) {
		if err := cmp.Or(u.write(ctx, u.manifest), c.lock.Renew(ctx)); err != nil {
			return err
		}
	}
	defer u.withdrawProof(c.base.BaseName) // a comparison of the old base may end meanwhile
	return u.Archive.PutBase(ctx, c.base)
}

// Cancel abandons the copy. The next one resumes from its saved progress.
func (c *Copy) Cancel(ctx context.Context) error { return c.lock.Release(ctx) }

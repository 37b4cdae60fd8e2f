package uploader

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the beginning of each round of a clone. Does: uploads nothing while the clone equals a state that the
// archive has of its origin. Goes to: the description, whose field SameAs says so.
//
// The checksums prove the equality at the start and then daily, and the record of changes extends it to later records.
// In any doubt the sharing ends for good, and the clone is backed up like any other volume.

const (
	// originWait, plus three times Options.Every, is how long a new clone waits until the archive has its origin's state.
	originWait = 10 * time.Second
	// firstRecheck is the time after which a new clone's state is checked again, for a pruning that was already running.
	firstRecheck = 5 * time.Minute
	// unsureMax is how long a server that cannot tell whether the clone has changed, as after a resync, waits for another
	// server to tell.
	unsureMax = 2 * time.Minute
	// cloneChecksMax bounds the clones that a server checks at a time, and cloneCheckMax the duration of one check.
	cloneChecksMax = 2
	cloneCheckMax  = 30 * time.Minute
)

var errCloneDiffers = errors.New("the backup of the clone's origin differs from the clone")

// sharing is a clone's use of its origin's backup.
type sharing struct {
	confirmed atomic.Bool // this server has found the shared state in the archive, and the sharing has not ended

	// Only the rounds use these fields.
	began, due time.Time    // when the first check was tried, and when the next one is due
	unsure     time.Time    // since when this server has had records that it cannot vouch for, or zero
	pin        *archive.Pin // keeps the origin's state from the first check until the stored description does

	mu    sync.Mutex      // guards the fields below
	ended time.Time       // when this server gave the sharing up, or zero
	same  *archive.SameAs // what this server knows, or nil
	proof *client.Proof   // this server's last comparison of the checksums, or nil
}

// clonedFrom returns the event that made the volume, if the volume is a clone that may share its origin's backup.
func (a *Archiver) clonedFrom() (terms.Event, bool) {
	entry, _ := a.host.Service.metadata().Volume(a.v.UUID())
	i := slices.IndexFunc(entry.Terms, func(e terms.Event) bool { return e.Cause == terms.Cloned })
	if i < 0 || a.o.CopyClones || a.origin() != nil {
		return terms.Event{}, false
	}
	return entry.Terms[i], true
}

// changedAfter reports whether the content has changed after the record seq. known is false if this server cannot tell.
func (a *Archiver) changedAfter(seq record.Seq) (changed, known bool) {
	if a.lastBreak() > seq {
		return true, true
	}
	view, err := a.v.ChangesSince(epochs.At(a.v.Epochs(), seq))
	if err != nil {
		return false, false
	}
	defer view.Close()
	for _, err := range view.Extents(0, a.host.Image.Size()) {
		return err == nil, err == nil
	}
	return false, true
}

// sameAs returns what the description should say about the sharing now, or nil. It ends the sharing after a write.
func (a *Archiver) sameAs() *archive.SameAs {
	s := &a.sharing
	stored := cmp.Or(a.stored.Load(), &archive.Description{}).SameAs
	s.mu.Lock()
	known := cmp.Or(s.same, stored)
	ended := s.ended
	s.mu.Unlock()
	if known == nil {
		return nil
	}
	next := *known
	if stored != nil && !next.Wrong && (stored.Last > next.Last || stored.Last < next.First) {
		next = *stored
	}
	if ended.IsZero() && (stored != nil && (!stored.Lasts() || stored.Wrong) || a.leftOut() != "" || !a.extend(&next)) {
		a.endSharing()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.same != nil && s.same != known && !next.Wrong { // a concurrent call was faster
		next = *s.same
	}
	next.Ended = cmp.Or(next.Ended, s.ended)
	s.same = &next
	return s.same
}

// epochSumAt returns archive.SameAs.EpochSum for a record, or zero if its epoch is forgotten.
func (a *Archiver) epochSumAt(seq record.Seq) (sum uint64) {
	for _, e := range a.v.Epochs() {
		if e.First.Seq <= seq {
			sum = e.First.Sum
		}
	}
	return sum
}

// extend moves the end of same as near to the present as this server can vouch for. It returns false if the clone has
// changed.
func (a *Archiver) extend(same *archive.SameAs) bool {
	now := a.host.Wall().UTC()
	state := a.v.State()
	applied := min(a.host.Applier.Applied(), state.Committed)
	switch sum := a.epochSumAt(same.Last); {
	case !state.Consistent:
		return true
	case applied < same.Last: // this server lags, or the cluster has gone back
		changed, _ := a.changedAfter(same.First)
		same.Wrong = changed && a.host.Applier.Applying() <= same.Last
		return !changed
	case sum != 0 && sum != same.EpochSum:
		same.Wrong = true
		return false
	case applied > same.Last:
		if changed, known := a.changedAfter(same.Last); changed || !known {
			return !changed
		}
		same.Last = applied
		same.EpochSum = a.epochSumAt(applied)
	}
	if applied >= a.v.Journal().Last().Seq && a.keepsRecords.Load() {
		same.Until = now
	}
	return true
}

func (a *Archiver) endSharing() {
	s := &a.sharing
	s.mu.Lock()
	defer s.mu.Unlock()
	s.confirmed.Store(false)
	s.ended = cmp.Or(s.ended, a.host.Wall().UTC())
}

func (a *Archiver) hasEndedSharing() bool {
	a.sharing.mu.Lock()
	defer a.sharing.mu.Unlock()
	return !a.sharing.ended.IsZero()
}

// sharedState returns the stored SameAs if the clone's newest state is restored through it, and otherwise nil.
func (a *Archiver) sharedState() *archive.SameAs {
	if stored := a.stored.Load(); stored != nil && stored.SameAs.Lasts() && a.sharing.confirmed.Load() {
		return stored.SameAs
	}
	return nil
}

// tendSharing reports whether the round must upload nothing, because the volume shares its origin's backup or soon may.
func (a *Archiver) tendSharing(ctx context.Context, now time.Time) (shares bool, err error) {
	s := &a.sharing
	defer a.unpinShared()
	if a.hasEndedSharing() {
		return false, nil
	}
	cloned, ok := a.clonedFrom()
	if ok && a.sameAs() == nil && wire.Prefilled(a.v.UUID()) {
		written, _ := a.changedAfter(1)
		ok = !written
	}
	if ok && a.auditWanted.Swap(false) {
		s.due = time.Time{}
	}
	if ok && !a.hasEndedSharing() && !now.Before(s.due) {
		s.began = cmp.Or(s.began, now)
		ok, err = a.checkSharing(ctx, cloned, now)
	}
	if !ok || a.unsureFor(now) >= unsureMax {
		a.endSharing()
	}
	if s.pin != nil && err == nil {
		a.job.WakeIn(tickEvery) // to release the pin soon
	}
	if stored := a.stored.Load(); stored != nil && stored.SameAs.With(a.sameAs()) != stored.SameAs && a.describer.State().Failures == 0 {
		a.describer.Wake()
	}
	if a.hasEndedSharing() {
		return false, nil
	}
	return true, err
}

// recheckClones has this server's clones of the volume check at once that the archive still has the states they share.
func (a *Archiver) recheckClones() {
	for _, clone := range a.host.Service.archiversUsing(a.from) {
		if same := clone.sharedState(); same != nil && same.Origin.Volume == a.v.UUID() {
			clone.auditWanted.Store(true)
			clone.job.Wake()
		}
	}
}

// unpinShared releases the pin of the first check, unless the description has yet to name the shared state. If the
// server dies before that, the pin lapses by itself.
func (a *Archiver) unpinShared() {
	if s := &a.sharing; s.pin != nil && (a.sharedState() != nil || !s.confirmed.Load()) {
		s.pin.Release()
		s.pin = nil
	}
}

// unsureFor returns for how long the clone has had records of which no server says that they change nothing.
func (a *Archiver) unsureFor(now time.Time) time.Duration {
	s := &a.sharing
	committed := a.v.State().Committed
	if same := a.sameAs(); same == nil || same.Last >= committed {
		s.unsure = time.Time{}
		return 0
	}
	s.unsure = cmp.Or(s.unsure, now)
	return now.Sub(s.unsure)
}

// reportSharing corrects the status st if the clone's newest state is restored from its origin's backup.
func (a *Archiver) reportSharing(st *client.ArchiveStatus) {
	if st == nil || st.Description == nil || a.sharedState() == nil {
		return
	}
	applied := a.host.Applier.Applied()
	a.sameAs() // ends the sharing if a record up to applied has changed the clone
	same := a.sharedState()
	if same == nil {
		return
	}
	st.SharesOrigin = true
	st.Number = uint64(min(same.Last, applied))
	st.Oldest = same.Since
	st.Newest = same.Until
	a.sharing.mu.Lock()
	defer a.sharing.mu.Unlock()
	st.Proof = a.sharing.proof
}

// checkSharing reports whether the sharing may begin or go on. An error is one of the store, and ends nothing.
func (a *Archiver) checkSharing(ctx context.Context, cloned terms.Event, now time.Time) (ok bool, _ error) {
	s := &a.sharing
	if err := a.up.Refresh(ctx); err != nil {
		return true, err
	}
	if end, _ := a.up.End(); end.Seq > 0 { // the clone has records in the archive, as from a member that has copy_clones set
		return false, nil
	}
	patient := now.Sub(s.began) < originWait+3*a.o.Every
	if a.stored.Load() == nil && patient {
		return true, nil
	}
	queued, cancel := context.WithTimeout(ctx, a.o.Every) // the next round notices a write
	defer cancel()
	if clock.Take(queued, a.host.Service.cloneChecks) != nil {
		return true, nil
	}
	defer func() { <-a.host.Service.cloneChecks }()
	checking, cancel := context.WithTimeout(ctx, cloneCheckMax)
	defer cancel()
	isNew := a.sameAs() == nil
	ok, err := a.confirmShared(checking, cloned)
	switch {
	case errors.Is(err, restore.ErrUnshared) && patient:
		return true, nil
	case errors.Is(err, errCloneDiffers), archive.IsDamage(err), objstore.IsRefusal(err), errors.Is(checking.Err(), context.DeadlineExceeded):
		if !isNew {
			a.v.Warn("the clone can no longer be restored from its origin's backup, and gets backups of its own", "err", err)
		}
		return false, nil
	case err != nil:
		return patient || !isNew, err
	}
	every := min(cmp.Or(a.o.Audit, ProofEvery), a.o.Bases)
	if isNew {
		every = min(every, firstRecheck)
	}
	s.due = now.Add(every)
	return ok, nil
}

// confirmShared checks that the archive has the clone's content in the origin's backups, and should keep it there.
func (a *Archiver) confirmShared(ctx context.Context, cloned terms.Event) (ok bool, err error) {
	known := a.sameAs()
	same := *cmp.Or(known, &archive.SameAs{})
	if known == nil {
		if same.Origin, err = restore.FindShared(ctx, a.up.Archive, cloned.Origin); err != nil {
			return false, err
		}
	} else if stored := a.sharedState(); stored != nil {
		same.Origin = stored.Origin // restores and locks go by the description, even if a thief has rewritten it
	}
	plan, err := restore.PlanShared(ctx, a.up.Archive, same.Origin)
	if err != nil {
		return false, err
	}
	// The origin's copy of the state is due to go, so the clone's own base is no second copy for long.
	if delays, err := retention.DelaysPruning(ctx, plan, a.o.Keep, a.host.Wall()); err != nil || delays {
		return false, err
	}
	if exposed, err := retention.MayBePrunedElsewhere(ctx, plan, a.o.Keep, a.host.Wall()); err != nil || exposed {
		return false, err
	}
	if known == nil {
		if a.sharing.pin, err = plan.Pin(ctx, a.host.Service.Pinner(archive.Verifying, a.v.Name())); err != nil {
			return false, err
		}
	}
	if ok, err := a.proveShared(ctx, plan, same, known == nil, cloned.Time); !ok {
		return false, err
	}
	a.retainShared(same.Origin, plan)
	s := &a.sharing
	s.mu.Lock()
	defer s.mu.Unlock()
	s.confirmed.Store(s.ended.IsZero())
	return true, nil
}

// proveShared compares the clone's checksums with the plan of same.Origin, and reports whether they are equal. If isNew
// is set, the sharing begins with this proof. created is when the clone was made.
func (a *Archiver) proveShared(ctx context.Context, plan *restore.Plan, same archive.SameAs, isNew bool, created time.Time) (bool, error) {
	m, err := Meter{a.v, &a.host}.Begin()
	if err != nil {
		return false, err
	}
	defer m.Close()
	now := a.host.Wall().UTC()
	measured, err := m.Finish(ctx)
	if err != nil {
		return false, err
	}
	measured.Seq = same.Origin.Number
	c, err := plan.Compare(ctx, measured, false)
	if err != nil {
		return false, err
	}
	equal := len(c.Differing) == 0
	changed, known := a.changedAfter(max(1, same.Last))
	untouched := known && !changed
	s := &a.sharing
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !equal && !isNew && untouched:
		same.Wrong = true
		s.same = &same
		return false, errCloneDiffers
	case !equal:
		return false, nil
	case isNew && untouched:
		s.same = &archive.SameAs{Origin: same.Origin, First: 1, Last: m.Seq, EpochSum: a.epochSumAt(m.Seq), Since: cmp.Or(created, now), Until: now}
	case isNew: // the clone was filled through its journal, so its first records had another content
		s.same = &archive.SameAs{Origin: same.Origin, First: m.Seq, Last: m.Seq, EpochSum: a.epochSumAt(m.Seq), Since: now, Until: now}
	}
	s.proof = &client.Proof{Time: now, Number: uint64(m.Seq), UncheckedBytes: c.UncheckedBytes}
	return true, nil
}

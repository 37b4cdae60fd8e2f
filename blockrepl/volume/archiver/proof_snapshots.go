package archiver

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
)

// Comes from: proof.go, when the volume itself needs no comparison. Does: compares each snapshot that has a base (full
// backup) of its own with that base, once. Goes to: snapshots.go, which stores a wrong base again.

// snapshotProofs is the state of proving the bases of snapshots.
type snapshotProofs struct {
	wrongSnapshot atomic.Pointer[wrongSnapshot] // the last snapshot whose base has differed, until that base is proven
	setback       atomic.Pointer[setback]
}

type wrongSnapshot struct {
	id       snapshotID
	mending  archive.Mending
	replaced atomic.Bool // the snapshot has got a new base since
}

// setback counts the comparisons of snapshots that have failed in a row. It has its own pause, so that an unreadable
// snapshot does not delay the comparisons of the volume.
type setback struct {
	tries int
	until time.Time
	err   error
}

// mendingOf returns what a new base of the snapshot must mend, or nil.
func (w *snapshotProofs) mendingOf(s archive.Snapshot) *archive.Mending {
	if wrong := w.wrongSnapshot.Load(); wrong != nil && wrong.id == idOf(s) && !wrong.replaced.Load() {
		return &wrong.mending
	}
	return nil
}

// noteSnapshotBase makes the new base of a snapshot due for a comparison.
func (a *Archiver) noteSnapshotBase(s archive.Snapshot) {
	if wrong := a.proving.wrongSnapshot.Load(); wrong != nil && wrong.id == idOf(s) {
		wrong.replaced.Store(true)
	}
	if a.up.Proof().HasSnapshot(s) {
		a.changeProof(a.jobs.Context(), func(p *archive.Proof) {
			p.Snapshots = slices.DeleteFunc(slices.Clone(p.Snapshots), func(taken int64) bool { return taken == idOf(s).time })
		})
	}
}

// tendSnapshotProofs forgets the differences that concern no restorable moment, and starts the comparison of the next
// snapshot.
func (a *Archiver) tendSnapshotProofs(ctx context.Context, proof *archive.Proof) {
	described := a.stored.Load()
	if described == nil {
		return
	}
	list := a.namedSnapshots()
	all := append(selected(list, func(Snapshot) bool { return true }), described.Snapshots...)
	oldest := a.status.Oldest // a.mu is not needed, because only the rounds write this field and a.covers
	if len(archive.WithoutExpired(proof.Differences, all, oldest)) < len(proof.Differences) {
		a.changeProof(ctx, func(p *archive.Proof) { p.Differences = archive.WithoutExpired(p.Differences, all, oldest) })
	}
	due := selected(list, func(s Snapshot) bool {
		return !s.Lost && a.covers[idOf(s.Snapshot)] == archive.ByOwnBase && !proof.HasSnapshot(s.Snapshot)
	})
	if len(due) == 0 {
		a.proving.setback.Store(nil)
		return
	}
	var last setback
	if stored := a.proving.setback.Load(); stored != nil {
		last = *stored
	}
	if time.Now().Before(last.until) || slices.ContainsFunc(due, func(s archive.Snapshot) bool { return a.proving.mendingOf(s) != nil }) {
		return
	}
	s := due[last.tries%len(due)] // rotate, so that an unreadable snapshot does not block the others
	a.offerProof(0, func(ctx context.Context) error {
		var next *setback
		if err := a.proveSnapshot(ctx, s, all); err != nil {
			pause := backoff.Between(tickEvery, ProofEvery/4).After(last.tries + 1)
			next = &setback{last.tries + 1, time.Now().Add(pause), fmt.Errorf("snapshot %s: %w", s.Name, err)}
		}
		a.proving.setback.Store(next)
		return nil
	})
}

// proveSnapshot compares s with its own base, and publishes the result. all lists the snapshots that exist.
func (a *Archiver) proveSnapshot(ctx context.Context, s archive.Snapshot, all []archive.Snapshot) error {
	plan, err := a.archive().PlanOwnBase(ctx, s)
	if err != nil {
		return err
	}
	if complete, err := a.archive().CompleteSums(ctx, plan.Base, downloadTurn, a.proving.job.Measure); !complete {
		return err
	}
	src, err := a.openSnapshot(ctx, s)
	if err != nil {
		return err
	}
	defer src.Close()
	c, err := Meter{a.v, &a.host}.CompareSnapshot(ctx, src, plan, s.Number, true)
	if err == nil {
		err = a.recheck(ctx, c.Differing)
	}
	if err != nil {
		return err
	}
	now := a.host.Wall().UTC()
	last := a.proving.wrongSnapshot.Swap(nil)
	if len(c.Differing) > 0 {
		a.proving.wrongSnapshot.Store(&wrongSnapshot{id: idOf(s), mending: archive.Mending{Ranges: c.Differing, Anew: last != nil}})
		a.changeProof(ctx, func(p *archive.Proof) {
			p.Differences = archive.WithDifference(p.Differences, archive.SnapshotDifference(s, c, now))
		})
		return ErrDiffers
	}
	a.changeProof(ctx, func(p *archive.Proof) {
		p.Differences = archive.WithRepair(p.Differences, s.Name, s.Number, now)
		p.Snapshots = append(slices.DeleteFunc(slices.Clone(p.Snapshots), func(taken int64) bool {
			return !slices.ContainsFunc(all, func(s archive.Snapshot) bool { return idOf(s).time == taken })
		}), idOf(s).time)
	})
	return nil
}

// withLosses returns list with Lost set in the open differences of the lost snapshots.
func withLosses(list []client.Difference, snapshots []Snapshot) []client.Difference {
	list = slices.Clone(list)
	for i, d := range list {
		list[i].Lost = d.IsOpen() && slices.ContainsFunc(snapshots, func(s Snapshot) bool {
			return s.Lost && s.Name == d.Snapshot && uint64(s.Number) == d.Number
		})
	}
	return list
}

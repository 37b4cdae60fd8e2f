package uploader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: proof.go, between the comparisons of the volume itself. Does: compares each snapshot that has a base (full
// backup) of its own with that base, once. Goes to: snapshots.go, which stores a wrong base again.

// snapshotProofs is the state of proving the bases of snapshots.
type snapshotProofs struct {
	wrongSnapshot atomic.Pointer[wrongSnapshot] // the last snapshot whose base has differed, until that base is proven
	setback       atomic.Pointer[setback]
	// volumeWasLast gives a snapshot the next turn, because a volume with frequent bases is always due for a comparison.
	volumeWasLast atomic.Bool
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

// setbackPause returns the pause after tries failed comparisons, of which the last has returned err. The pause is short,
// because `backup wait` waits for the next comparison. Only differences lengthen it, because each costs a new base.
func setbackPause(tries int, err error) time.Duration {
	longest := baseRetry
	if errors.Is(err, ErrDiffers) {
		longest = ProofEvery / 4
	}
	return backoff.Between(tickEvery, longest).After(tries)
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
		a.changeProof(func(p *archive.Proof) {
			p.Snapshots = slices.DeleteFunc(slices.Clone(p.Snapshots), func(taken int64) bool { return taken == idOf(s).time })
		})
	}
}

// unprovenSnapshots returns the snapshots in list whose own bases can be compared, and are not in proof.
func (a *Archiver) unprovenSnapshots(list []Snapshot, proof *archive.Proof) []archive.Snapshot {
	a.mu.Lock()
	defer a.mu.Unlock()
	return selected(list, func(s Snapshot) bool {
		return !s.Lost && a.covers[idOf(s.Snapshot)] == restore.ByOwnBase && !proof.HasSnapshot(s.Snapshot)
	})
}

// awaitedSnapshot names a snapshot whose proof `backup wait` waits for. It returns "" if there is none.
func (a *Archiver) awaitedSnapshot() string {
	if unproven := a.unprovenSnapshots(a.namedSnapshots(), a.up.Proof()); len(unproven) > 0 {
		return unproven[0].Name
	}
	return ""
}

// tendSnapshotProofs forgets the differences that concern no restorable moment, and starts the comparison of the next
// snapshot. It reports whether there is one to compare now.
func (a *Archiver) tendSnapshotProofs(proof *archive.Proof, urgency int) bool {
	described := a.stored.Load()
	if described == nil {
		return false
	}
	list := a.namedSnapshots()
	all := append(selected(list, func(Snapshot) bool { return true }), described.Snapshots...)
	oldest := a.status.Oldest // a.mu is not needed, because only the rounds write this field
	if len(archive.WithoutExpired(proof.Differences, all, oldest)) < len(proof.Differences) {
		a.changeProof(func(p *archive.Proof) { p.Differences = archive.WithoutExpired(p.Differences, all, oldest) })
	}
	due := a.unprovenSnapshots(list, proof)
	if len(due) == 0 {
		a.proving.setback.Store(nil)
		return false
	}
	var last setback
	if stored := a.proving.setback.Load(); stored != nil {
		last = *stored
	}
	if time.Now().Before(last.until) || slices.ContainsFunc(due, func(s archive.Snapshot) bool { return a.proving.mendingOf(s) != nil }) {
		return false
	}
	s := due[last.tries%len(due)] // rotate, so that an unreadable snapshot does not block the others
	a.offerProof(urgency, func(ctx context.Context) error {
		a.proving.volumeWasLast.Store(false)
		var next *setback
		if err := a.proveSnapshot(ctx, s, all); err != nil {
			pause := setbackPause(last.tries+1, err)
			next = &setback{last.tries + 1, time.Now().Add(pause), fmt.Errorf("snapshot %s: %w", s.Name, err)}
		}
		a.proving.setback.Store(next)
		return nil
	})
	return true
}

// proveSnapshot compares s with its own base, and publishes the result. all lists the snapshots that exist.
func (a *Archiver) proveSnapshot(ctx context.Context, s archive.Snapshot, all []archive.Snapshot) error {
	plan, err := restore.PlanOwnBase(ctx, a.archive(), s)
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
		a.changeProof(func(p *archive.Proof) {
			p.Differences = archive.WithDifference(p.Differences, archive.SnapshotDifference(s, c, now))
		})
		return ErrDiffers
	}
	a.changeProof(func(p *archive.Proof) {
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

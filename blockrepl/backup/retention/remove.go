package retention

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the commands that remove backups, and the expiry of removed volumes. Does: deletes all objects of one
// volume, unless somebody needs them. Goes to: the store.

// removalOrder has the bases first, so that an interrupted removal leaves no base that lacks its chunks. It lacks
// objstore.RetiredDir, because the volume may be backed up again.
var removalOrder = []string{objstore.BasesDir, objstore.FinishedRangesDir, objstore.IndexDir, objstore.SumsDir, objstore.SegmentsDir, objstore.ChunksDir, objstore.DamagedDir, objstore.VolumeHeartbeatsDir, objstore.RetainedDir, objstore.PinsDir}

// Usage counts the objects of a volume, without its manifest, description and locks.
type Usage struct {
	Objects int
	Bytes   int64
}

func (u *Usage) add(more Usage) {
	u.Objects += more.Objects
	u.Bytes += more.Bytes
}

// delete calls remove concurrently for the objects, and counts those for which it succeeds.
func (u *Usage) delete(ctx context.Context, list []doomed, remove func(context.Context, string) error) error {
	return objstore.Prefetch(ctx, list, func(ctx context.Context, o doomed) (struct{}, error) {
		return struct{}{}, remove(ctx, o.name)
	}, func(o doomed, _ struct{}) error {
		u.add(Usage{1, o.bytes})
		return nil
	})
}

// UsageOf returns what RemoveUnneeded would delete.
func UsageOf(ctx context.Context, a *archive.Archive) (Usage, error) {
	return eachObject(ctx, a, nil, removalOrder, func(context.Context, string) error { return nil })
}

// SilentFor is how long a volume of another cluster must have given no sign of life before it counts as gone.
const SilentFor = 10 * archive.HeartbeatEvery

// ErrNeeded means that a volume's backups must not be removed.
var ErrNeeded = errors.New("the backups are still needed")

// NeededError is the ErrNeeded that says who needs the backups.
type NeededError struct {
	Holds []client.ArchiveHold // Invariant: not empty
}

func (e *NeededError) Error() string {
	return fmt.Sprintf("%v: %s; %s", ErrNeeded, e.Holds[0].Reason, e.Holds[0].Next)
}

func (e *NeededError) Unwrap() error { return ErrNeeded }

// uncountedError is the failure of a removal that may have deleted something, although its Usage is empty. A failed
// deletion may take effect, and Usage does not count every object.
type uncountedError struct{ error }

func (e uncountedError) Error() string {
	return "some backups may have been deleted: " + e.error.Error()
}
func (e uncountedError) Unwrap() error      { return e.error }
func (uncountedError) OutcomeUnknown() bool { return true }

// refuseFor returns a *NeededError if there are needs. name is the name of a's volume.
func refuseFor(a *archive.Archive, needs []Need, name string, elsewhere bool) error {
	var holds []client.ArchiveHold
	for _, n := range needs {
		holds = append(holds, n.explain(name, a.Volume, elsewhere))
	}
	if holds == nil {
		return nil
	}
	return &NeededError{distinct(holds)}
}

// RemoveUnneeded deletes the backups of the volume, which has that name, for good, under the lock of server. It returns
// a *NeededError if a reader has pinned some, or keep.Needed returns a need. No server may be sending the volume.
func RemoveUnneeded(ctx context.Context, a *archive.Archive, name, server string, keep Keep, dryRun bool) (Usage, error) {
	check := func(now time.Time) error {
		needs, err := keep.needs(ctx, a, now)
		if err != nil {
			return err
		}
		return refuseFor(a, needs, name, keep.Elsewhere)
	}
	if !dryRun {
		return removeIf(ctx, a, server, check)
	}
	if err := check(time.Now()); err != nil {
		return Usage{}, err
	}
	return UsageOf(ctx, a)
}

// removeIf deletes all objects of the volume under the lock of server, unless check, which gets the store's time, returns
// an error. It asks again once the bases are gone, for a reader that has come just before (see readers.go). The manifest
// and the description go last, so that a repeated call still finds the volume by its name.
func removeIf(ctx context.Context, a *archive.Archive, server string, check func(time.Time) error) (u Usage, err error) {
	l, err := a.Lock(ctx, server)
	if err != nil {
		return u, err
	}
	mayHaveDeleted := false
	defer func() {
		err = errors.Join(err, l.Release(ctx))
		if err != nil && mayHaveDeleted && u.Objects == 0 {
			err = uncountedError{err}
		}
	}()
	remove := func(ctx context.Context, name string) error {
		err := l.Delete(ctx, name)
		mayHaveDeleted = mayHaveDeleted || !errors.Is(err, objstore.ErrUndeletable)
		return err
	}
	for _, dirs := range [][]string{removalOrder[:1], removalOrder[1:]} {
		if err := check(l.Now()); err != nil {
			return u, err
		}
		deleted, err := eachObject(ctx, a, l, dirs, remove)
		u.add(deleted)
		if err != nil {
			return u, err
		}
	}
	all, err := archive.Successions(ctx, a.Store)
	var last []string
	for _, x := range all {
		if x.Successor == a.Volume { // delete only its note as a successor; the notes of its own successors stay, in case its cluster returns
			last = append(last, x.Name)
		}
	}
	for _, name := range append(last, a.ManifestName(), a.DescriptionName()) {
		if err == nil {
			err = remove(ctx, name)
		}
	}
	return u, err
}

// eachObject calls visit for each object in the volume's directories dirs, and counts those for which it succeeds. l is
// nil unless visit deletes.
func eachObject(ctx context.Context, a *archive.Archive, l *archive.Lock, dirs []string, visit func(context.Context, string) error) (u Usage, err error) {
	for _, dir := range dirs {
		// List first, because a store need not list correctly while objects are deleted.
		list, err := listDoomed(ctx, a.Store, a.Dir(dir), func(objstore.Object) bool { return true })
		if err != nil {
			return u, err
		}
		err = retire(ctx, l, list, func(batch []doomed) error {
			for _, o := range batch {
				if err := visit(ctx, o.name); err != nil {
					return err
				}
				u.add(Usage{1, o.bytes})
			}
			return nil
		})
		if err != nil {
			return u, err
		}
	}
	return u, nil
}

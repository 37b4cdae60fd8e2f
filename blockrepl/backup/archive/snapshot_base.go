package archive

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume's servers. Does: finds out how each named snapshot can be restored, and stores the base of one
// that needs it. Goes to: the store, and the status.

// OwnBases lists the bases of snapshots.
func (a *Archive) OwnBases(ctx context.Context) ([]BaseName, error) {
	return ListParsed(ctx, a, objstore.BasesDir, func(name string) (BaseName, bool) {
		b, ok := ParseBase(name)
		return b, ok && b.OfSnapshot()
	})
}

// WithOwnBase returns those snapshots of list for which the store lists a base of their own. It does not check that the
// base is intact.
func (a *Archive) WithOwnBase(ctx context.Context, list []Snapshot) ([]Snapshot, error) {
	own, err := a.OwnBases(ctx)
	return slices.DeleteFunc(slices.Clone(list), func(s Snapshot) bool { return !slices.Contains(own, s.BaseName()) }), err
}

// SnapshotCopy specifies the base (full backup) of a snapshot that CopySnapshot is to store.
type SnapshotCopy struct {
	Snapshot
	Server, VolumeName string
	Source             Source
	// The optional fields below let the base store only the blocks in which the snapshot differs from another base.
	History History
	// Earlier is a snapshot with a base of its own, and SinceEarlier names the changes between the two.
	Earlier      *Snapshot
	SinceEarlier Changes
	// Afterwards lists every extent that a record has changed since the snapshot, at least up to the time of History.
	// The differences to the present are not enough, because a base in between may hold a change that was undone later.
	Afterwards Changes

	Progress func(off int64)
	Mending  *Mending
}

// CopySnapshot stores the base of a snapshot. It returns ErrLocked if another server is making a base. This server
// must make no other base of the volume meanwhile. A repeated call sends only the chunks that are still missing.
func (a *Archive) CopySnapshot(ctx context.Context, c SnapshotCopy) (err error) {
	lock, err := a.Lock(ctx, c.Server)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Release(ctx)) }()
	patient := a.WithLongRetries()
	o := CopyOptions{Progress: c.Progress, Mending: c.Mending, number: c.Number}
	o.findParent = func(ctx context.Context, size int64) (*parent, error) {
		return c.findParent(ctx, patient, size)
	}
	if o.present, err = a.reusableChunks(ctx); err != nil {
		return err
	}
	base, err := patient.copyLocked(ctx, lock, c.Source, o)
	if err == nil {
		err = lock.renewForPublishing(ctx, base)
	}
	if err != nil {
		return err
	}
	base.BaseName = c.BaseName()
	base.Name = c.VolumeName
	base.Epoch = c.History.epochAt(c.Number)
	base.EpochSum = epochs.Locate(epochStarts(c.History.epochs), record.Pos{Seq: c.Number}).EpochSum
	return a.PutBase(ctx, base)
}

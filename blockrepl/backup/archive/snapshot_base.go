package archive

import (
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume's servers. Does: finds out how each named snapshot can be restored, and stores the base of one
// that needs it. Goes to: the store, and the status.

// Cover says how a snapshot can be restored.
type Cover int

// The values of Cover.
const (
	Uncovered Cover = iota
	ByRecords       // from an earlier base of the volume and the records after it, which pruning must then keep
	ByOwnBase
)

// ownBases lists the bases of snapshots.
func (a *Archive) ownBases(ctx context.Context) ([]BaseName, error) {
	return listParsed(ctx, a, basesDir, func(name string) (BaseName, bool) {
		b, ok := parseBase(name)
		return b, ok && b.ofSnapshot()
	})
}

// WithOwnBase returns those snapshots of list for which the store lists a base of their own. It does not check that the
// base is intact.
func (a *Archive) WithOwnBase(ctx context.Context, list []Snapshot) ([]Snapshot, error) {
	own, err := a.ownBases(ctx)
	return slices.DeleteFunc(slices.Clone(list), func(s Snapshot) bool { return !slices.Contains(own, s.baseName()) }), err
}

// Covers returns how each snapshot of list can be restored, as of the last Refresh. It checks that the store lists the
// objects needed for that. list must ascend.
func (u *Uploader) Covers(ctx context.Context, list []Snapshot, breaks writers.Breaks) ([]Cover, error) {
	a := u.Archive
	covers := make([]Cover, len(list))
	own, err := a.WithOwnBase(ctx, list)
	if err != nil {
		return nil, err
	}
	inv := new(Inventory)
	if inv.present, err = a.stored(ctx); err != nil {
		return nil, err
	}
	for _, s := range own {
		base, err := a.Base(ctx, s.baseName())
		if err == nil {
			err = inv.present.missing(ctx, a, base)
		}
		if err != nil && !IsDamage(coldAsLost(err)) {
			return nil, err
		}
		if err == nil {
			covers[slices.Index(list, s)] = ByOwnBase
		}
	}
	oldest := slices.Index(covers, Uncovered)
	if oldest < 0 {
		return covers, nil
	}
	if inv.Bases, err = a.Bases(ctx); err != nil || len(inv.Bases) == 0 {
		return covers, err
	}
	for len(inv.Bases) > 1 && inv.Bases[1].At.Seq <= list[oldest].Number { // the older segments need not be listed
		inv.Bases = inv.Bases[1:]
	}
	segments, cold, err := a.listSegments(ctx, inv.Bases[0].From.Seq)
	if err != nil {
		return nil, err
	}
	inv.Segments = slices.DeleteFunc(segments, func(p LogSegment) bool { return cold[p] })
	chains := index(inv.Segments)
	for _, timeline := range u.Timelines() {
		if err := a.coverAlong(ctx, inv, chains.to(timeline.To.Pos, timeline.From.Seq), timeline, list, breaks, covers); err != nil {
			return nil, err
		}
	}
	return covers, nil
}

// coverAlong sets covers to ByRecords for the snapshots that can be restored from a base and the records of one
// timeline. One plan serves all snapshots after its base.
func (a *Archive) coverAlong(ctx context.Context, inv *Inventory, chain []LogSegment, timeline Timeline, list []Snapshot, breaks writers.Breaks, covers []Cover) error {
	var p *Plan
	for i, s := range slices.Backward(list) {
		if covers[i] != Uncovered || s.Number > timeline.To.Seq {
			continue
		}
		if p == nil || p.Base.At.Seq > s.Number {
			var err error
			if p, err = a.planAlong(ctx, inv, chain, timeline, inv.Bases, upTo(s.Number)); err != nil && !IsDamage(coldAsLost(err)) {
				return err
			}
		}
		if p == nil {
			return nil
		}
		if !breaks.Between(p.Base.From.Seq, s.Number) { // the records do not mend a base from before a break
			covers[i] = ByRecords
		}
	}
	return nil
}

func upTo(number record.Seq) Until {
	return func(seq record.Seq, _ int64) bool { return seq <= number }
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

	Version1 bool // write the old format of a base, which release 0.4.0 can read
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
	patient := a.withLongRetries()
	o := CopyOptions{Progress: c.Progress, Version1: c.Version1, Mending: c.Mending, number: c.Number}
	o.findParent = func(ctx context.Context, size int64) (*parent, error) {
		return c.findParent(ctx, patient, size)
	}
	if o.present, err = a.stored(ctx); err != nil {
		return err
	}
	base, err := patient.copyLocked(ctx, lock, c.Source, o)
	if err == nil {
		err = lock.renewForPublishing(ctx, base)
	}
	if err != nil {
		return err
	}
	base.BaseName = c.baseName()
	base.Name = c.VolumeName
	base.Epoch = c.History.epochAt(c.Number)
	base.EpochSum = epochs.Locate(epochStarts(c.History.epochs), record.Pos{Seq: c.Number}).EpochSum
	return a.PutBase(ctx, base)
}

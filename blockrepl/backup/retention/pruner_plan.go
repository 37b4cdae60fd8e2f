package retention

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a Pruner. Does: decides which objects of a volume have expired, and changes nothing. Goes to: pruner.go.
//
// A thief with the servers' keys can store any object under any name, but cannot choose the time that the store gives
// to it. So only a *settled* object, which the store has held unchanged for the whole time that backups are kept, is a
// reason to delete something. Younger objects are only reasons to keep more. The times in names count for nothing.

// ErrSuspect means that a Pruner deletes no backup of a volume, because the backups that would stay are damaged.
var ErrSuspect = errors.New("no backup was deleted, because the backups that would stay are not intact")

// prunePlanner plans the pruning of one volume.
type prunePlanner struct {
	a       *archive.Archive
	others  *describedNeeds
	age     time.Duration
	removed time.Duration // as Pruner.Removed
	count   int
	// now decides what has expired, and storeNow which readers are alive.
	now, storeNow time.Time
}

// prunePlan lists what is to be deleted, oldest first.
type prunePlan struct {
	bases, records, chunks []garbage
	kept                   []archive.BaseName
	pins                   pinned
	spared                 int // the expired bases that stay because somebody needs them
}

func (p *prunePlanner) cutoff() time.Time { return p.now.Add(-p.age) }

func (p *prunePlanner) isSettled(b storedBase) bool { return !b.stored.After(p.cutoff()) }

func (p *prunePlanner) plan(ctx context.Context) (*prunePlan, error) {
	plan, err := p.decide(ctx)
	if archive.IsUnreadable(err) {
		return nil, fmt.Errorf("%w: %w", ErrSuspect, err)
	}
	return plan, err
}

func (p *prunePlanner) decide(ctx context.Context) (*prunePlan, error) {
	d, err := p.a.Description(ctx) // not from the catalog, which was read before the lock was taken
	if err != nil {
		return nil, err
	}
	bases, ofSnapshots, err := storedBases(ctx, p.a)
	if err != nil {
		return nil, err
	}
	pins, err := objstore.ListObjects(ctx, p.a.Store, p.a.Dir(objstore.PinsDir))
	if err != nil {
		return nil, err
	}
	plan := &prunePlan{pins: judgePins(pins, d.Snapshots, ofSnapshots, p.cutoff())}
	trusted, err := p.trustedBases(ctx, bases)
	if err != nil || len(trusted) == 0 {
		return plan, err
	}
	// The needs are read last, because a restore or a clone may begin while the garbage is listed. They are read only if
	// a base would go, because that lists all volumes. Each further round has fewer expired bases.
	var needed []Need
	expired, spared := p.expire(bases, ofSnapshots, trusted, plan.pins.snapshots, nil)
	for {
		plan = &prunePlan{pins: plan.pins, spared: spared}
		err := p.listGarbage(ctx, plan, slices.Concat(bases, ofSnapshots), expired, trusted[len(trusted)-1])
		if err != nil || len(expired) == 0 {
			return plan, err
		}
		more, err := p.needs(ctx)
		if err != nil {
			return nil, err
		}
		needed = append(needed, more...)
		planned := expired
		expired, spared = p.expire(bases, ofSnapshots, trusted, plan.pins.snapshots, needed)
		if slices.Equal(expired, planned) {
			return plan, nil
		}
	}
}

// listGarbage adds to the plan the expired bases, and the objects that the other bases do not use. newest is the newest
// trusted base.
func (p *prunePlanner) listGarbage(ctx context.Context, plan *prunePlan, all []storedBase, expired []archive.BaseName, newest storedBase) (err error) {
	for _, b := range all {
		if slices.Contains(expired, b.BaseName) {
			plan.bases = append(plan.bases, garbage{objstore.Join(p.a.Dir(objstore.BasesDir), b.ObjectName()), b.bytes})
		} else {
			plan.kept = append(plan.kept, b.BaseName)
		}
	}
	if plan.chunks, err = p.unusedChunks(ctx, newest, plan.kept); err != nil {
		return err
	}
	plan.records, err = p.expiredRecords(ctx, newest, archive.LowestStart(plan.kept))
	if err != nil {
		return err
	}
	stale, err := p.a.StaleSums(ctx, archive.LowestStart(plan.kept))
	plan.chunks = append(plan.chunks, garbageOf(p.a.Dir(objstore.SumsDir), stale, func(objstore.Object) bool { return true })...)
	return err
}

// trustedBases returns the settled bases that the records connect to the volume's history, in ascending order. The last
// one restores the oldest moment that must stay.
func (p *prunePlanner) trustedBases(ctx context.Context, bases []storedBase) ([]storedBase, error) {
	if !slices.ContainsFunc(bases, p.isSettled) {
		return nil, nil
	}
	overview, err := p.a.Overview(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(bases), func(b storedBase) bool {
		return !p.isSettled(b) || !slices.ContainsFunc(overview.Spans, func(s archive.Span) bool { return slices.Contains(s.Bases, b.BaseName) })
	}), nil
}

// needs returns what readers and other volumes need.
func (p *prunePlanner) needs(ctx context.Context) ([]Need, error) {
	return Keep{Age: p.age, Removed: p.removed, Needed: p.others.of}.needs(ctx, p.a, p.storeNow)
}

// expire returns the bases to delete, and the number of expired bases that are spared for the snapshots and the needs.
// trusted must not be empty.
func (p *prunePlanner) expire(bases, ofSnapshots, trusted []storedBase, snapshots []archive.BaseName, needs []Need) (expired []archive.BaseName, spared int) {
	first := trusted[max(0, len(trusted)-p.count)]
	for _, b := range bases {
		if b.At.Seq < first.At.Seq && p.isSettled(b) {
			expired = append(expired, b.BaseName)
		}
	}
	// A base outside the volume's history restores no moment, so it must not be spared in the place of an older base.
	expired, stray := partition(expired, func(name archive.BaseName) bool {
		return slices.ContainsFunc(trusted, func(b storedBase) bool { return b.BaseName == name })
	})
	kept := []archive.BaseName{first.BaseName}
	var own []archive.BaseName // the settled bases of snapshots
	for _, b := range ofSnapshots {
		if p.isSettled(b) {
			own = append(own, b.BaseName)
		}
	}
	for _, s := range snapshots {
		if !slices.Contains(own, s) {
			expired, kept = keepBasesFor(s.SnapshotNumber(), expired, kept)
		}
	}
	for _, b := range ofSnapshots {
		if !slices.Contains(snapshots, b.BaseName) {
			expired = append(slices.Clip(expired), b.BaseName)
		}
	}
	expired, kept, _ = keepNeededBases(needs, expired, kept, own)
	passed, _ := partition(stray, func(b archive.BaseName) bool { return b.At.Seq < kept[0].At.Seq })
	return slices.Concat(passed, expired), len(kept) - 1
}

// unusedChunks returns the chunks that no kept base uses. It spares those stored after the newest trusted base, because
// they may belong to an unfinished base. It fails unless all chunks of that base are intact.
func (p *prunePlanner) unusedChunks(ctx context.Context, newest storedBase, kept []archive.BaseName) (unused []garbage, err error) {
	chunks, err := chunksByName(ctx, p.a)
	if err != nil {
		return nil, err
	}
	used := map[archive.Sum]bool{}
	sums, err := p.a.NewObjectsOf(ctx, newest.BaseName, used)
	if err != nil {
		return nil, err
	}
	for _, sum := range sums {
		if _, listed := chunks[sum]; !listed {
			return nil, fmt.Errorf("%s: %w", p.a.ChunkName(sum), objstore.ErrMissing)
		}
	}
	// A chunk's name is its checksum, so reading it tells a repair from a forgery.
	err = objstore.Prefetch(ctx, storedAfter(sums, chunks, newest.stored), func(ctx context.Context, sum archive.Sum) ([]byte, error) {
		return p.a.Chunk(ctx, sum, archive.BaseBytes)
	}, func(archive.Sum, []byte) error { return nil })
	for _, name := range kept {
		if err == nil {
			_, err = p.a.NewObjectsOf(ctx, name, used)
		}
	}
	for sum, c := range chunks {
		if !used[sum] && c.stored <= newest.stored.UnixNano() {
			unused = append(unused, garbage{p.a.ChunkName(sum), c.bytes})
		}
	}
	return unused, err
}

// expiredRecords returns the log segments and indexes that end at or before low. It fails if a segment that completes
// the newest trusted base was overwritten with a damaged one.
func (p *prunePlanner) expiredRecords(ctx context.Context, newest storedBase, low record.Seq) ([]garbage, error) {
	var expired []garbage
	var replaced []archive.LogSegment
	err := p.a.Store.List(ctx, p.a.Dir(objstore.SegmentsDir), "", func(o objstore.Object) error {
		switch segment, ok := archive.ParseSegment(o.Name); {
		case !ok:
		case segment.To.Seq <= low:
			expired = append(expired, garbage{objstore.Join(p.a.Dir(objstore.SegmentsDir), o.Name), o.Bytes})
		case segment.To.Seq > newest.From.Seq && segment.From.Seq < newest.At.Seq && o.Time.After(newest.stored):
			replaced = append(replaced, segment)
		}
		return nil
	})
	if err == nil {
		err = archive.PrefetchSegments(ctx, p.a, replaced, p.a.Records, func(archive.LogSegment, []*record.Record) error { return nil })
	}
	if err != nil {
		return nil, err
	}
	indexes, err := objstore.ListObjects(ctx, p.a.Store, p.a.Dir(objstore.IndexDir))
	return append(expired, garbageOf(p.a.Dir(objstore.IndexDir), indexes, func(o objstore.Object) bool {
		index, ok := archive.ParseIndex(o.Name)
		return ok && index.To <= low
	})...), err
}

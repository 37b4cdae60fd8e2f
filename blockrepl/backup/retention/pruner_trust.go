package retention

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a Pruner. Does: decides which of a volume's bases and snapshots to believe, and changes nothing. Goes to:
// prune.go.
//
// A thief with the servers' keys can store any object under any name, but cannot choose the time that the store gives
// to it. So only a *settled* object, which the store has held unchanged for the whole time that backups are kept, is a
// reason to delete something. Younger objects are only reasons to keep more. The times in names count for nothing.

// ErrSuspect means that a Pruner deletes no backup of a volume, because the backups that would stay are damaged.
var ErrSuspect = errors.New("no backup was deleted, because the backups that would stay are not intact")

// shelveBySettled sorts the bases for a Pruner, and sets the snapshots of p.keep.
func (p *pruning) shelveBySettled(ctx context.Context, now time.Time) (*shelf, pinned, error) {
	cutoff := now.Add(-p.keep.Age)
	d, err := p.a.Description(ctx) // not from the catalog, which was read before the lock was taken
	if err != nil {
		return nil, pinned{}, err
	}
	s := new(shelf)
	if s.all, err = storedBases(ctx, p.a); err != nil {
		return nil, pinned{}, err
	}
	listed, err := objstore.ListObjects(ctx, p.a.Store, p.a.Dir(objstore.PinsDir))
	if err != nil {
		return nil, pinned{}, err
	}
	var settled []storedBase // of the volume
	for _, b := range s.all {
		switch {
		case b.stored.After(cutoff):
		case b.OfSnapshot():
			s.own = append(s.own, b.BaseName)
		default:
			settled = append(settled, b)
		}
	}
	ofSnapshots, _ := partition(namesOf(s.all), archive.BaseName.OfSnapshot)
	pins := judgePins(listed, d.Snapshots, ofSnapshots, cutoff)
	p.keep.Snapshots = pins.snapshots
	p.keep.AsOf = math.MaxUint64
	return s, pins, p.shelveHistory(ctx, s, settled, now)
}

// shelveHistory adds the settled bases of the volume to s. The last one that the records connect to the volume's history
// restores the oldest moment that must stay.
func (p *pruning) shelveHistory(ctx context.Context, s *shelf, settled []storedBase, now time.Time) error {
	if len(settled) == 0 {
		return nil
	}
	overview, err := p.a.Overview(ctx)
	if err != nil || overview.Manifest.Forked { // rule F1: the other branch may need any base
		return err
	}
	var history []archive.BaseName
	for _, b := range settled {
		if slices.ContainsFunc(overview.Spans, func(s archive.Span) bool { return slices.Contains(s.Bases, b.BaseName) }) {
			history = append(history, b.BaseName)
			s.newest = b
		} else {
			s.stray = append(s.stray, b.BaseName)
		}
	}
	s.old, s.kept = partition(history, func(b archive.BaseName) bool {
		return b.At.Seq < history[max(0, len(history)-max(1, p.keep.Count))].At.Seq
	})
	s.old, s.kept, err = p.keep.WithAbandoned(overview.Manifest.Abandonments).keepBasesForAbandoned(ctx, p.a, s.old, s.kept, now)
	return err
}

// checkIntact fails if a chunk of the base is missing, or if a chunk or a log segment that completes the base was
// overwritten with a damaged one.
func checkIntact(ctx context.Context, a *archive.Archive, b storedBase, present *archive.StoredChunks) error {
	plan, err := a.Plan(ctx, b.BaseName)
	if err != nil {
		return err
	}
	for _, sum := range plan.Chunks {
		if !present.Find(sum).IsListed() {
			return fmt.Errorf("%s: %w", a.ChunkName(sum), objstore.ErrMissing)
		}
	}
	// A chunk's name is its checksum, so reading it tells a repair from a forgery.
	err = objstore.Prefetch(ctx, present.StoredAfter(plan.Chunks, b.stored), func(ctx context.Context, sum archive.Sum) ([]byte, error) {
		return a.Chunk(ctx, sum, archive.BaseBytes)
	}, func(archive.Sum, []byte) error { return nil })
	if err != nil {
		return err
	}
	var replaced []archive.LogSegment
	err = a.Store.List(ctx, a.Dir(objstore.SegmentsDir), archive.Hex16(uint64(b.From.Seq)), func(o objstore.Object) error {
		if p, ok := archive.ParseSegment(o.Name); ok && p.To.Seq > b.From.Seq && p.From.Seq < b.At.Seq && o.Time.After(b.stored) {
			replaced = append(replaced, p)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return archive.PrefetchSegments(ctx, a, replaced, a.Records, func(archive.LogSegment, []*record.Record) error { return nil })
}

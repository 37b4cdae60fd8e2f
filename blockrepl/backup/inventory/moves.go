package inventory

import (
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: catalog_read.go. Does: finds out whether a volume was written after the state that a namesake has restored.
// Goes to: package terms, which decides whether the volume has moved.

// idleSegmentsMax bounds the log segments that are searched for a write. A volume without clients adds a segment only for
// a snapshot or a change of master. A volume with more segments counts as written.
const idleSegmentsMax = 1024

// keptIdleness is a cached result of isUnchangedSince for a volume, and of lastRecordTime for its restored copy.
type keptIdleness struct {
	since     record.Seq
	seen      time.Time // the volume's last sign of life at the time
	unchanged bool
	copySeen  time.Time // the copy's last sign of life when copyWrote was read
	copyWrote time.Time
}

// examineMoves adds to the entries of c what terms.History.PossibleMoves asks for. The caller must index c again.
func (r *CatalogReader) examineMoves(ctx context.Context, s objstore.Store, k archive.Key, c *Catalog) (err error) {
	wrote := map[string]time.Time{} // by cluster, because the idle volumes of a cluster move with its busy ones
	for _, move := range c.History.PossibleMoves() {
		old, restored := c.Entry(move.From.Volume), c.Entry(move.To)
		for _, e := range []*Entry{old, restored} {
			if e.Seen, err = r.seen(ctx, &archive.Archive{Store: s, Key: k, Volume: e.Volume}); err != nil {
				return err
			}
		}
		r.mu.Lock()
		kept := r.idleness[move.To]
		r.mu.Unlock()
		if kept.since != move.From.Number || !kept.seen.Equal(old.Seen) {
			kept = keptIdleness{since: move.From.Number, seen: old.Seen}
			if kept.unchanged, err = isUnchangedSince(ctx, &archive.Archive{Store: s, Key: k, Volume: old.Volume}, old, kept.since); err != nil {
				return err
			}
		}
		if kept.unchanged && !kept.copyWrote.After(old.Seen) && !kept.copySeen.Equal(restored.Seen) {
			kept.copySeen = restored.Seen
			if kept.copyWrote, err = lastRecordTime(ctx, &archive.Archive{Store: s, Key: k, Volume: move.To}, restored); err != nil {
				return err
			}
		}
		r.mu.Lock()
		r.idleness[move.To] = kept
		r.mu.Unlock()
		wrote[restored.Cluster] = archive.Later(wrote[restored.Cluster], kept.copyWrote)
		if kept.unchanged && (old.unchangedSince == 0 || kept.since < old.unchangedSince) {
			old.unchangedSince = kept.since
		}
	}
	for _, e := range c.Entries {
		e.clusterWrote = wrote[e.Cluster]
	}
	return nil
}

// lastRecordTime returns the time of the newest archived record of the volume e, or zero if it has none.
func lastRecordTime(ctx context.Context, a *archive.Archive, e *Entry) (time.Time, error) {
	if e.Manifest == nil || len(e.Manifest.Timelines) == 0 {
		return time.Time{}, nil
	}
	end := e.Manifest.Timelines[len(e.Manifest.Timelines)-1].To
	segments, err := a.Segments(ctx, end.Seq)
	for _, segment := range segments {
		end.Time = max(end.Time, segment.Time)
	}
	return time.Unix(0, end.Time), err
}

// isUnchangedSince reports whether the archive has all records of the volume e after a number, and none of them changes
// the content. It lists the log segments, because the manifest may lag by hours.
func isUnchangedSince(ctx context.Context, a *archive.Archive, e *Entry, number record.Seq) (bool, error) {
	if e.Manifest == nil {
		return e.Unwritten || e.SameAs.Lasts() && e.SameAs.Covers(number), nil
	}
	segments, err := a.Segments(ctx, number)
	if err != nil || len(segments) > idleSegmentsMax {
		return false, err
	}
	reached := number
	for _, segment := range segments {
		recs, err := a.Records(ctx, segment)
		if err != nil && !archive.IsUnreadable(err) {
			return false, err
		}
		writes := slices.ContainsFunc(recs, func(r *record.Record) bool { return r.Seq > number && r.Kind.ChangesImage() })
		if err != nil || writes || segment.From.Seq > reached {
			return false, nil
		}
		reached = max(reached, segment.To.Seq)
	}
	return !slices.ContainsFunc(e.Manifest.Timelines, func(l archive.Timeline) bool { return l.To.Seq > reached }), nil
}

package archive

import (
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: catalog_read.go. Does: finds out whether a volume was written after the state that a namesake has restored.
// Goes to: package terms, which decides whether the volume has moved.

// idleSegmentsMax bounds the log segments that are searched for a write. A volume without clients adds a segment only for
// a snapshot or a change of master. A volume with more segments counts as written.
const idleSegmentsMax = 1024

// keptIdleness is a cached result of isUnchangedSince.
type keptIdleness struct {
	since     record.Seq
	seen      time.Time // the volume's last sign of life at the time
	unchanged bool
}

// examineMoves adds to the entries of c what terms.History.PossibleMoves asks for. The caller must index c again.
func (r *CatalogReader) examineMoves(ctx context.Context, s Store, k Key, c *Catalog) (err error) {
	for _, move := range c.History.PossibleMoves() {
		old := c.Entry(move.From.Volume)
		for _, e := range []*Entry{old, c.Entry(move.To)} {
			if e.Seen, err = r.seen(ctx, &Archive{Store: s, Key: k, Volume: e.Volume}); err != nil {
				return err
			}
		}
		r.mu.Lock()
		kept := r.idleness[move.To]
		r.mu.Unlock()
		if kept.since != move.From.Number || !kept.seen.Equal(old.Seen) {
			kept = keptIdleness{since: move.From.Number, seen: old.Seen}
			if kept.unchanged, err = (&Archive{Store: s, Key: k, Volume: old.Volume}).isUnchangedSince(ctx, old, kept.since); err != nil {
				return err
			}
			r.mu.Lock()
			r.idleness[move.To] = kept
			r.mu.Unlock()
		}
		if kept.unchanged && (old.unchangedSince == 0 || kept.since < old.unchangedSince) {
			old.unchangedSince = kept.since
		}
	}
	return nil
}

// isUnchangedSince reports whether the archive has all records of the volume e after a number, and none of them changes
// the content. It lists the log segments, because the manifest may lag by hours.
func (a *Archive) isUnchangedSince(ctx context.Context, e *Entry, number record.Seq) (bool, error) {
	if e.Manifest == nil {
		return e.Unwritten || e.SameAs.Lasts() && e.SameAs.Covers(number), nil
	}
	segments, err := a.segments(ctx, number)
	if err != nil || len(segments) > idleSegmentsMax {
		return false, err
	}
	reached := number
	for _, segment := range segments {
		recs, err := a.records(ctx, segment)
		if err != nil && !isUnreadable(err) {
			return false, err
		}
		writes := slices.ContainsFunc(recs, func(r *record.Record) bool { return r.Seq > number && r.Kind.ChangesImage() })
		if err != nil || writes || segment.From.Seq > reached {
			return false, nil
		}
		reached = max(reached, segment.To.Seq)
	}
	return !slices.ContainsFunc(e.Manifest.Timelines, func(l Timeline) bool { return l.To.Seq > reached }), nil
}

package retention

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that has finished a base. Does: deletes the objects that no retained moment needs.
// Goes to: the store.

// Keep is an archive's retention policy.
type Keep struct {
	// Age is how far back every moment stays restorable. Zero disables pruning.
	Age time.Duration
	// Count is the minimum number of bases. At least one always stays.
	Count int
	// Removed is how long after a volume's removal all its backups expire. Zero keeps them for ever.
	Removed time.Duration
	// Elsewhere is set if the servers delete no backups, because a Pruner does that with other keys.
	Elsewhere bool
	// Snapshots lists all named snapshots up to record number AsOf, and perhaps more. These stay restorable. The bases
	// of other snapshots up to AsOf are deleted.
	Snapshots []archive.Snapshot
	AsOf      record.Seq
	// Needed, if set, returns the states that other volumes depend on. Prune calls it only if some backup has expired.
	Needed func(context.Context, *archive.Archive) ([]Need, error)

	abandoned archive.Abandonments
	made      *archive.BaseName // the base that has just been stored, because a listing may show its objects but not yet the base
}

// Prunes reports whether the servers delete expired backups.
func (k Keep) Prunes() bool { return k.Age > 0 && !k.Elsewhere }

// Expired returns how many of the bases have expired, whether or not a snapshot needs them.
func (k Keep) Expired(bases []archive.BaseName, now time.Time) int {
	if k.Age <= 0 {
		return 0
	}
	extra := 0
	if k.Elsewhere { // a Pruner counts only the bases that are older than Age towards Count
		extra = max(0, k.Count-1)
		k.Count = 1
	}
	old, _ := k.splitUpTo(len(bases), bases, now)
	return max(0, len(old)-extra)
}

// PrunesElsewhere implements archive.Pruning.
func (k Keep) PrunesElsewhere() bool { return k.Elsewhere }

// PruneAfter implements archive.Pruning.
func (k Keep) PruneAfter(ctx context.Context, a *archive.Archive, l *archive.Lock, made archive.BaseName, abandoned archive.Abandonments, now time.Time) (int, error) {
	k.made = &made
	return Prune(ctx, a, l, k.WithAbandoned(abandoned), now)
}

// WithAbandoned returns the policy under which no base at these positions takes the place of an older base, and
// their histories stay restorable for Age.
func (k Keep) WithAbandoned(abandoned archive.Abandonments) Keep {
	k.abandoned = abandoned
	return k
}

// Prune deletes expired objects and returns their number. It deletes a base before its chunks and records, so
// a crash can leave garbage but never an incomplete base.
//
// now is the host's time. A moment expires only if the store's clock agrees.
func Prune(ctx context.Context, a *archive.Archive, l *archive.Lock, keep Keep, now time.Time) (deleted int, err error) {
	if !keep.Prunes() {
		return 0, nil
	}
	if err := l.BeginPlanning(ctx); err != nil {
		return 0, err
	}
	bases, err := a.Bases(ctx)
	if err != nil {
		return 0, err
	}
	if keep.made != nil && !slices.Contains(bases, *keep.made) {
		bases = append(bases, *keep.made)
	}
	if at := l.Now(); at.Before(now) {
		now = at
	}
	own, err := a.OwnBases(ctx)
	if err != nil {
		return 0, err
	}
	// An abandoned base restores no moment, so it must not take the place of an older base.
	abandoned, bases := partition(bases, func(b archive.BaseName) bool { return keep.abandoned.Has(b.At) })
	old, kept := keep.split(bases, now)
	old, kept, err = keep.keepBasesForAbandoned(ctx, a, old, kept, now)
	if err != nil {
		return 0, err
	}
	old, kept, own = keep.spare(old, kept, own)
	if len(old) > 0 && len(kept) > 0 {
		needs, err := keep.needs(ctx, a, l.Now())
		if err != nil {
			return 0, err
		}
		old, kept, own = keepNeededBases(needs, old, kept, own)
	}
	if len(old) == 0 || len(kept) == 0 {
		return 0, nil
	}
	passed, ahead := partition(abandoned, func(b archive.BaseName) bool { return b.At.Seq < kept[0].At.Seq })
	old = slices.Concat(old, passed)
	own = slices.Concat(own, ahead) // their chunks stay with them
	deletions := objstore.NewRequests()
	defer func() { err = cmp.Or(err, deletions.Wait()) }()
	remove := func(dir, name string) error {
		if err := deletions.Reserve(); err != nil {
			return err
		}
		if dir == objstore.ChunksDir {
			if err := l.AnnounceDeletions(ctx); err != nil {
				return err
			}
		}
		deleted++
		path := objstore.Join(a.Dir(dir), name)
		if dir != objstore.ChunksDir && dir != objstore.SumsDir { // delete bases and segments one by one, oldest first, so that an interruption leaves no hole
			return l.Delete(ctx, path)
		}
		deletions.Start(func() error { return l.Delete(ctx, path) })
		return nil
	}
	for _, b := range old {
		if err := remove(objstore.BasesDir, b.ObjectName()); err != nil {
			return deleted, err
		}
	}
	if sweeps, err := maySweep(ctx, a, l, slices.Concat(kept, own)); err != nil || !sweeps {
		return deleted, err
	}
	if err := pruneSegments(ctx, a, kept, remove); err != nil {
		return deleted, err
	}
	stale, err := a.StaleSums(ctx, archive.LowestStart(kept))
	for i := 0; i < len(stale) && err == nil; i++ {
		err = remove(objstore.SumsDir, stale[i].Name)
	}
	err = cmp.Or(pruneChunks(ctx, a, slices.Concat(kept, own), remove), err)
	return deleted, err
}

// partition separates the bases that match from the others.
func partition(bases []archive.BaseName, match func(archive.BaseName) bool) (matching, others []archive.BaseName) {
	for _, b := range bases {
		if match(b) {
			matching = append(matching, b)
		} else {
			others = append(others, b)
		}
	}
	return matching, others
}

// spare adjusts the bases to delete (old) for the named snapshots. It moves an expired base to kept if a snapshot
// without a base of its own is restored from it. It moves the bases of removed snapshots from own to old.
func (k Keep) spare(old, kept, own []archive.BaseName) (_, _, _ []archive.BaseName) {
	wanted := map[archive.BaseName]bool{}
	for _, s := range k.Snapshots {
		wanted[s.BaseName()] = true
		if slices.Contains(own, s.BaseName()) {
			continue
		}
		old, kept = keepBasesFor(s.Number, old, kept)
	}
	var stay []archive.BaseName
	for _, b := range own {
		if wanted[b] || record.Seq(b.At.Sum) > k.AsOf {
			stay = append(stay, b)
		} else {
			old = append(slices.Clip(old), b)
		}
	}
	return old, kept, stay
}

// keepBasesFor moves the newest expired bases from old to kept, until the state at a record number can be restored from
// kept.
func keepBasesFor(number record.Seq, old, kept []archive.BaseName) (_, _ []archive.BaseName) {
	for len(old) > 0 && old[0].At.Seq <= number && number < kept[0].At.Seq {
		kept = slices.Concat(old[len(old)-1:], kept)
		old = old[:len(old)-1]
	}
	return old, kept
}

// pruneShare limits one pruning to 1/pruneShare of the bases, but allows at least one. This saves most bases
// if host and store share a clock that is wrong for a day.
const pruneShare = 4

// split separates the expired bases: those before the newest base that is older than k.Age. Base times come
// from masters whose clocks may have been wrong, so a base that is dated in the future or before a predecessor
// counts as being as new as the next one.
func (k Keep) split(bases []archive.BaseName, now time.Time) (old, kept []archive.BaseName) {
	return k.splitUpTo(max(1, len(bases)/pruneShare), bases, now)
}

// splitUpTo is like split, with at most oldMax expired bases.
func (k Keep) splitUpTo(oldMax int, bases []archive.BaseName, now time.Time) (old, kept []archive.BaseName) {
	bases = slices.Clone(bases)
	slices.SortStableFunc(bases, func(a, b archive.BaseName) int { return cmp.Compare(a.At.Seq, b.At.Seq) })
	times := make([]int64, len(bases))
	latest := int64(math.MinInt64)
	for i, b := range bases {
		times[i] = now.UnixNano()
		if latest <= b.Time && b.Time <= now.UnixNano() {
			times[i] = b.Time
			latest = b.Time
		}
	}
	for i := len(times) - 2; i >= 0; i-- {
		times[i] = min(times[i], times[i+1])
	}
	since := now.Add(-k.Age).UnixNano()
	n := 0
	for n+1 < len(bases) && times[n+1] <= since && len(bases)-n > max(1, k.Count) && n < oldMax {
		n++
	}
	return bases[:n], bases[n:]
}

func pruneSegments(ctx context.Context, a *archive.Archive, kept []archive.BaseName, remove func(dir, name string) error) error {
	low := archive.LowestStart(kept)
	segments, err := a.Segments(ctx, 0)
	if err != nil {
		return err
	}
	for _, p := range segments {
		if p.To.Seq <= low {
			if err := remove(objstore.SegmentsDir, p.ObjectName()); err != nil {
				return err
			}
		}
	}
	return a.PruneIndexes(ctx, low, remove)
}

func pruneChunks(ctx context.Context, a *archive.Archive, kept []archive.BaseName, remove func(dir, name string) error) error {
	var needed []uint64            // sum prefixes; a collision merely keeps an extra chunk
	seen := map[archive.Sum]bool{} // the layers already counted, by layer.Objects
	for _, name := range kept {
		b, err := a.Base(ctx, name)
		if err == nil {
			fresh := slices.DeleteFunc(b.Layers, func(l archive.Layer) bool { return seen[l.Objects] })
			err = objstore.Prefetch(ctx, fresh, a.ObjectsToKeep, func(l archive.Layer, sums []archive.Sum) error {
				seen[l.Objects] = true
				for _, sum := range sums {
					needed = append(needed, binary.BigEndian.Uint64(sum[:]))
				}
				return nil
			})
		}
		if err != nil {
			return fmt.Errorf("unused chunks of the archive could not be deleted: %w", err)
		}
		for _, c := range b.Chunks {
			needed = append(needed, binary.BigEndian.Uint64(c.Sum[:]))
		}
		slices.Sort(needed)
		needed = slices.Compact(needed)
	}
	old, err := archive.ListParsed(ctx, a, objstore.ChunksDir, func(name string) (string, bool) {
		if len(name) != 2*len(archive.Sum{}) {
			return "", false
		}
		prefix, err := strconv.ParseUint(name[:16], 16, 64)
		_, found := slices.BinarySearch(needed, prefix)
		return name, err == nil && !found
	})
	if err != nil {
		return err
	}
	for _, name := range old {
		if err := remove(objstore.ChunksDir, name); err != nil {
			return err
		}
	}
	return nil
}

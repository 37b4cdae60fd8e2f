package retention

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the bases of a volume, and the needs of others. Does: decides which bases have expired; pure. Goes to:
// prune.go.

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

// WithAbandoned returns the policy under which no base at these positions takes the place of an older base, and
// their histories stay restorable for Age.
func (k Keep) WithAbandoned(abandoned archive.Abandonments) Keep {
	k.abandoned = abandoned
	return k
}

// shelf holds the bases of a volume, sorted by what the policy alone says about them. A base that is only in all is no
// reason to delete anything, and is not deleted.
type shelf struct {
	all       []storedBase
	old, kept []archive.BaseName // the bases of the volume's history that have expired, and the later ones
	own       []archive.BaseName // the bases of snapshots
	// stray has the bases that are incomplete or outside the history. They restore no moment, so they never take the
	// place of an older base.
	stray []archive.BaseName
	// newest is the last base to rely on. Chunks that were stored later stay, because an unfinished base may use them.
	newest storedBase
}

// expire returns the bases to delete, and the number of expired bases that are spared for the snapshots and the needs.
func (k Keep) expire(s *shelf, needs []Need) (expired []archive.BaseName, spared int) {
	if len(s.kept) == 0 {
		return nil, 0
	}
	old, kept, own := k.spare(s.old, s.kept, s.own)
	old, kept, _ = keepNeededBases(needs, old, kept, own)
	if len(old) > 0 {
		passed, _ := partition(s.stray, func(b archive.BaseName) bool { return b.At.Seq < kept[0].At.Seq })
		old = slices.Concat(old, passed)
	}
	return old, len(kept) - len(s.kept)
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

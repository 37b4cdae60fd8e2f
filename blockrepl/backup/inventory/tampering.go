package inventory

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: lists, checks and restores. Does: looks in a bucket's versions for backups that somebody has deleted or
// overwritten, and for the time at which that began. Goes to: the operator, as a hint to use --as-of.

const (
	// tamperingWait bounds the search, and tamperingVolumes the volumes that it examines.
	tamperingWait    = 20 * time.Second
	tamperingVolumes = 16
	// badVersionsMax bounds the versions of a description that are read to find the last good one.
	badVersionsMax = 8
	// Suspicious changes belong to one attack if at most attackGap lies between them. Deletions that look like pruning
	// count only if they precede the attack by at most pruningGap each.
	attackGap  = time.Hour
	pruningGap = 5 * time.Second
)

// Suspects returns the volumes whose manifests or descriptions are damaged.
func (c *Catalog) Suspects() []record.VolumeID {
	list := slices.Collect(maps.Keys(c.Unreadable))
	for _, e := range c.Entries {
		if e.Damage != nil {
			list = append(list, e.Volume)
		}
	}
	return list
}

// DamageForKey returns the errors of the volumes that Entries lacks, or nil. Unlike Damage, it omits the volumes that
// the key does not open, because they may belong to another cluster.
func (c *Catalog) DamageForKey() error {
	var list []error
	for _, id := range slices.SortedFunc(maps.Keys(c.Unreadable), func(a, b record.VolumeID) int { return slices.Compare(a[:], b[:]) }) {
		list = append(list, c.Unreadable[id])
	}
	return errors.Join(list...)
}

// TamperingHint returns a sentence about deleted or overwritten backups of which the store has earlier versions, or "".
// It examines the suspects, in which the caller has found damage, and those volumes with deleted descriptions for
// which visible is true. Any failure yields "", because the keys need not be allowed to list versions.
func TamperingHint(ctx context.Context, s objstore.Store, k archive.Key, visible func(record.VolumeID) bool, suspects ...record.VolumeID) string {
	versioned, ok := objstore.WithoutRetries(s).(objstore.Versioned)
	if !ok {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, tamperingWait)
	defer cancel()
	descriptions, err := objstore.Histories(ctx, versioned, objstore.DescriptionsDir, "")
	if err != nil {
		return ""
	}
	var found changes
	deleted := slices.DeleteFunc(deletedVolumes(descriptions), func(id record.VolumeID) bool { return !visible(id) })
	volumes := slices.Concat(suspects, deleted)
	examined := map[record.VolumeID]bool{}
	for _, id := range volumes[:min(len(volumes), tamperingVolumes)] {
		if !examined[id] {
			examined[id] = true
			found.examine(ctx, versioned, &archive.Archive{Key: k, Volume: id}, descriptions[id.String()])
		}
	}
	began, ok := found.beginning()
	if !ok {
		return ""
	}
	before := began.Add(-time.Millisecond)
	if began.Nanosecond() == 0 { // the store has only whole seconds
		before = began.Add(-time.Second)
	}
	return fmt.Sprintf("objects of backups were deleted or overwritten, but the bucket keeps their earlier versions; "+
		"to read the archive as it was before that, add --as-of %s, or an earlier time if the damage began earlier", before.UTC().Format(time.RFC3339Nano))
}

// deletedVolumes returns the volumes whose descriptions are deleted, the most recently deleted first.
func deletedVolumes(descriptions map[string][]objstore.Version) (list []record.VolumeID) {
	var markers []objstore.Version
	for _, versions := range descriptions {
		if latest := versions[len(versions)-1]; latest.Deleted {
			markers = append(markers, latest)
		}
	}
	slices.SortFunc(markers, func(a, b objstore.Version) int { return b.Time.Compare(a.Time) })
	for _, marker := range markers {
		var id record.VolumeID
		if id.UnmarshalText([]byte(marker.Name)) == nil {
			list = append(list, id)
		}
	}
	return list
}

// changes holds the times at which objects of backups were first deleted or overwritten.
type changes struct {
	suspicious  []time.Time // changes that neither the servers nor a Pruner make
	likePruning []time.Time
}

// examine adds the changes of a's volume, unless its backups were removed in the proper way.
func (c *changes) examine(ctx context.Context, s objstore.Versioned, a *archive.Archive, descriptions []objstore.Version) {
	var spoiled time.Time
	for _, v := range slices.Backward(descriptions[max(0, len(descriptions)-badVersionsMax):]) {
		if v.Deleted {
			spoiled = v.Time
			continue
		}
		a.Store = s.AtVersion(v.ID)
		d, err := a.Description(ctx)
		if err == nil && !spoiled.IsZero() && (!d.Removed.IsZero() || d.LeftOut()) {
			return
		}
		if !archive.IsUnreadable(err) {
			break
		}
		spoiled = v.Time
	}
	if !spoiled.IsZero() {
		c.suspicious = append(c.suspicious, spoiled)
	}
	for _, dir := range []string{objstore.BasesDir, objstore.SegmentsDir, objstore.ChunksDir} {
		objects, _ := objstore.Histories(ctx, s, a.Dir(dir), "") // after a failure, the hint relies on the other directories
		for _, versions := range objects {
			switch {
			case len(versions) < 2: // these objects are stored once, so only a second version is a change
			case versions[1].Deleted && (dir != objstore.BasesDir || hadLaterBase(objects, versions[1])):
				c.likePruning = append(c.likePruning, versions[1].Time)
			default:
				c.suspicious = append(c.suspicious, versions[1].Time)
			}
		}
	}
}

// hadLaterBase reports whether a base could have been pruned when marker was stored, because a later base existed.
func hadLaterBase(bases map[string][]objstore.Version, marker objstore.Version) bool {
	deleted, _ := archive.ParseBase(marker.Name)
	for name, versions := range bases {
		other, ok := archive.ParseBase(name)
		if ok && !other.OfSnapshot() && (name > marker.Name || deleted.OfSnapshot()) && !versions[0].Time.After(marker.Time) {
			return true
		}
	}
	return false
}

// beginning returns the time of the first change of the last attack, or false if there are no changes.
func (c *changes) beginning() (time.Time, bool) {
	slices.SortFunc(c.suspicious, time.Time.Compare)
	slices.SortFunc(c.likePruning, time.Time.Compare)
	var began time.Time
	switch {
	case len(c.suspicious) > 0:
		began = startOfRun(c.suspicious, c.suspicious[len(c.suspicious)-1], attackGap)
	case len(c.likePruning) > 0:
		began = c.likePruning[len(c.likePruning)-1]
	default:
		return began, false
	}
	return startOfRun(c.likePruning, began, pruningGap), true
}

// startOfRun goes back from a time through the ascending times, for as long as no step is longer than gap.
func startOfRun(times []time.Time, from time.Time, gap time.Duration) time.Time {
	for _, at := range slices.Backward(times) {
		if at.Before(from) && from.Sub(at) <= gap {
			from = at
		}
	}
	return from
}

package lifecycle

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume remove and volume undelete. Does: finds out which of several removed volumes of one name was
// removed last. Goes to: restore.go, on a server that keeps that volume.
//
// The time in a catalog says only when that server heard of a removal, and by its own clock. So each removal gets a
// sequence number in the directory, and no two servers' times are compared.

// numberRemoval sets d.Removal higher than that of every volume that was removed earlier under the same name. If it
// returns an error, it may have missed some of those volumes.
func (l *Volumes) numberRemoval(ctx context.Context, d *directory.Volume) error {
	err := l.Directory.RefreshRemoved(ctx, d.Name)
	if earlier := l.Directory.Metadata().Removals(d.Name); len(earlier) > 0 {
		d.Removal = max(d.Removal, earlier[0].Removal)
	}
	d.Removal++
	return err
}

// LastRemoved returns NAME~UUID of the volume that was removed last under a name, among those that a server keeps or
// that an absent server may keep. It returns name itself if there is none, or if name already has that form.
func (l *Volumes) LastRemoved(ctx context.Context, name string) (string, error) {
	if isAside(name) {
		return name, nil
	}
	_ = l.Directory.RefreshRemoved(ctx, name) // ignore the error: the restore checks for a majority itself, unless it is forced
	kept := map[record.ServerID][]record.VolumeID{l.ID: l.keptUnder(name)}
	for from, a := range poll(ctx, l, findPart, l.others(), named(name, record.VolumeID{})) {
		kept[from] = a.Kept
	}
	last := lastOf(l.Directory.Metadata(), name, kept)
	var names []string
	for _, id := range last {
		names = append(names, aside(name, id))
	}
	slices.Sort(names)
	switch {
	case len(last) == 0:
		return name, nil
	case len(last) > 1:
		return "", finding.Errorf("%w: no server can tell which of %s was removed last; choose one, as in `%v`", ErrInUse, strings.Join(names, ", "), finding.Run("volume undelete", names[0]))
	case !slices.Contains(slices.Concat(slices.Collect(maps.Values(kept))...), last[0]):
		d, _ := l.listing(last[0])
		away := slices.DeleteFunc(d.MemberIDs(), func(id record.ServerID) bool { _, answered := kept[id]; return answered || l.isRetired(id) })
		return "", finding.Errorf("%w: %s was removed last, and no server that answers keeps it: start %s; for an earlier volume of that name, take its full name from `%v`",
			ErrInUse, names[0], roster.Listed(away), finding.Run("volume list"))
	}
	return names[0], nil
}

// lastOf returns the volumes that may have been the last to be removed under a name; there are several if their order
// is unknown. kept has the restorable volumes of each server that answered, in the order in which it removed them. That
// order decides only between removals whose sequence numbers are missing or equal.
func lastOf(t *directory.Metadata, name string, kept map[record.ServerID][]record.VolumeID) []record.VolumeID {
	numbers := map[record.VolumeID]uint64{}
	for _, list := range kept {
		for _, id := range list {
			d, _ := t.Volume(id)
			numbers[id] = d.Removal
		}
	}
	mayReturn := func(id record.ServerID) bool {
		_, answered := kept[id]
		s, _ := t.Server(id)
		return !answered && s.State != directory.Retired
	}
	for _, d := range t.Removals(name) {
		if d.State == directory.Removed && slices.ContainsFunc(d.MemberIDs(), mayReturn) {
			numbers[d.ID] = d.Removal
		}
	}
	before := func(a, b record.VolumeID) bool {
		if x, y := numbers[a], numbers[b]; x != 0 && y != 0 && x != y {
			return x < y
		}
		for _, list := range kept {
			if i := slices.Index(list, a); i >= 0 && i < slices.Index(list, b) {
				return true
			}
		}
		return false
	}
	all := slices.Collect(maps.Keys(numbers))
	last := slices.DeleteFunc(slices.Clone(all), func(a record.VolumeID) bool {
		return slices.ContainsFunc(all, func(b record.VolumeID) bool { return before(a, b) })
	})
	if len(last) == 0 { // the servers contradict each other
		return all
	}
	return last
}

// keptUnder returns the volumes of that name which this server can restore, in the order in which it removed them.
func (l *Volumes) keptUnder(name string) (ids []record.VolumeID) {
	list := l.removedAs(name)
	slices.SortFunc(list, func(a, b datadir.Entry) int { return a.Removed.Compare(b.Removed) })
	for _, e := range list {
		if e.Name == name && slices.Contains(e.Members, l.ID) {
			ids = append(ids, e.UUID)
		}
	}
	return ids
}

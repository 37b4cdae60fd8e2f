package uploader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the end of each round. Does: keeps every named snapshot restorable. A snapshot gets a base (full backup)
// of its own if the records before it are missing or will soon be pruned. Goes to: package archive, whose pruning waits
// for that base.

// ownBaseAfter is the age at which a snapshot gets its own base (full backup) even if nothing is pruned. It bounds the
// log segments that a check of the snapshot has to list.
const ownBaseAfter = 30 * 24 * time.Hour

// snapshotID identifies a snapshot.
type snapshotID struct {
	number record.Seq
	time   int64
}

func idOf(s archive.Snapshot) snapshotID { return snapshotID{s.Number, s.Time.UnixNano()} }

// snapshotWork is the state of checking the named snapshots and of making their bases. Only the archiver's rounds use
// it.
type snapshotWork struct {
	checked time.Time        // when all snapshots were last checked; zero forces a check
	against archive.BaseName // the volume's usable base at that check
	listed  time.Time        // when the bases of snapshots were last listed

	copying   *archive.Snapshot // the snapshot whose base is being made, or nil
	copied    chan error        // delivers the result of that copy; capacity 1
	cancel    context.CancelFunc
	failed    error
	tries     int // consecutive failed attempts
	notBefore time.Time
}

// coverLocked returns how the snapshot s can be restored from the archive. A snapshot that is newer than the volume's
// usable base needs no check of its own, because that base and the records restore it.
func (a *Archiver) coverLocked(s archive.Snapshot, timeline archive.Timeline) restore.Cover {
	cover := a.covers[idOf(s)]
	if cover != restore.ByOwnBase && (a.up.Forgets(s.Number) || archive.Doubt(a.up.Proof().Differences, s.Number, s.Number) != nil) {
		return restore.Uncovered
	}
	if cover == restore.Uncovered && a.coversLocked(timeline) && a.usable.At.Seq <= s.Number {
		return restore.ByRecords
	}
	return cover
}

// isOwnBaseDue reports whether a snapshot of this age needs its own base (full backup), because it is old or the records
// before it will soon be pruned. The margin keeps the pruning from having to wait for that base.
func isOwnBaseDue(keep retention.Keep, age time.Duration) bool {
	return age >= ownBaseAfter || keep.Age > 0 && age >= keep.Age-min(keep.Age/4, DefaultBases)
}

// tendSnapshots checks that the named snapshots are restorable whenever the volume's usable base has changed, which it
// does at every pruning. It also starts a base for the next snapshot that needs its own.
func (a *Archiver) tendSnapshots(ctx context.Context, now time.Time) error {
	w := &a.snapshots
	a.collectSnapshot(now)
	usable, ok := a.usableBase()
	if !ok {
		w.checked = time.Time{}
		a.dropSnapshot() // the volume's own base comes first
		return nil
	}
	list := a.namedSnapshots()
	if usable != w.against || now.Sub(w.checked) >= a.o.Bases {
		if err := a.checkSnapshots(ctx, selected(list, func(Snapshot) bool { return true }), true); err != nil {
			return err
		}
		w.against = usable
		w.checked = now
		w.listed = now
	}
	wanted := a.wantedSnapshots(list)
	if len(wanted) == 0 {
		w.failed = nil
		return nil
	}
	starts := !a.isPaused() && w.copying == nil && a.base.copy == nil && !now.Before(w.notBefore)
	if starts && !w.listed.Equal(now) { // a former sender may have stored bases for these snapshots
		made, err := a.up.Archive.WithOwnBase(ctx, wanted)
		if err == nil {
			err = a.checkSnapshots(ctx, made, false)
		}
		if err != nil {
			return err
		}
		w.listed = now
		wanted = a.wantedSnapshots(list)
	}
	if starts && len(wanted) > 0 {
		// Rotate after a failure, so that an unreadable snapshot does not block the others.
		a.beginSnapshot(ctx, wanted[w.tries%len(wanted)], list)
	}
	return nil
}

func selected(list []Snapshot, wanted func(Snapshot) bool) (found []archive.Snapshot) {
	for _, s := range list {
		if wanted(s) {
			found = append(found, s.Snapshot)
		}
	}
	return found
}

// wantedSnapshots returns the snapshots in list that need a base (full backup) of their own, oldest first.
func (a *Archiver) wantedSnapshots(list []Snapshot) []archive.Snapshot {
	timeline, _ := a.up.Timeline()
	now := a.host.Wall()
	return selected(list, func(s Snapshot) bool {
		cover := a.coverLocked(s.Snapshot, timeline) // a.mu is not needed, because only this goroutine writes these fields
		return !s.Lost && (cover == restore.Uncovered || a.proving.mendingOf(s.Snapshot) != nil || cover == restore.ByRecords && isOwnBaseDue(a.o.Keep, now.Sub(s.Time)))
	})
}

// checkSnapshots asks the store how the snapshots in list can be restored, and notes the answers in a.covers. If all is
// set, it drops the answers for all other snapshots.
func (a *Archiver) checkSnapshots(ctx context.Context, list []archive.Snapshot, all bool) error {
	covers := map[snapshotID]restore.Cover{}
	if !all {
		maps.Copy(covers, a.covers)
	}
	if len(list) > 0 {
		release, err := a.acquireForAudit(ctx)
		if err != nil {
			return err
		}
		found, err := restore.Covers(ctx, &a.up, list, a.v.Breaks())
		release()
		if err != nil {
			return err
		}
		for i, s := range list {
			covers[idOf(s)] = found[i]
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.covers = covers
	return nil
}

// beginSnapshot stores the base of s in the background, unless the server is making another base.
func (a *Archiver) beginSnapshot(ctx context.Context, s archive.Snapshot, list []Snapshot) {
	if team := a.team(); team != "" { // a project's snapshots must not keep another project from its first base
		if !a.host.Service.baseSlots.take(a.job, team, a.host.Service.baseSlotsMax()) {
			return
		}
		defer a.host.Service.baseSlots.release()
	}
	select {
	case a.host.Service.bases <- struct{}{}:
	default:
		return
	}
	c := archive.SnapshotCopy{Snapshot: s, Server: a.host.Self.String(), VolumeName: a.v.Name(), History: a.up.History(),
		Mending: a.proving.mendingOf(s)}
	for _, earlier := range list {
		if earlier.Number < s.Number && !earlier.Lost && a.covers[idOf(earlier.Snapshot)] == restore.ByOwnBase {
			c.Earlier = &earlier.Snapshot
		}
	}
	w := &a.snapshots
	w.copying = &s
	w.copied, w.cancel = a.startCopy(ctx, func(ctx context.Context) error { return a.copySnapshot(ctx, c) })
}

func (a *Archiver) copySnapshot(ctx context.Context, c archive.SnapshotCopy) error {
	src, err := a.openSnapshot(ctx, c.Snapshot)
	if err != nil {
		return err
	}
	defer src.Close()
	c.SinceEarlier = func(ctx context.Context, visit func(record.Extent)) bool {
		return a.changes(ctx, *c.Earlier, c.Snapshot, visit) == nil
	}
	c.Afterwards = func(ctx context.Context, visit func(record.Extent)) bool {
		since := a.changesSince(epochs.At(a.v.Epochs(), c.Number).Epoch, c.Number)
		return a.host.Applier.Reach(ctx, a.v.State().Committed) == nil && since(ctx, visit)
	}
	work := a.v.BeginWork("archive", c.Size)
	defer work.End()
	defer a.setCopiesSnapshot(false)
	c.Source = &snapshotSource{src, c.Size}
	c.Progress = func(off int64) {
		work.Reach(off)
		a.setCopiesSnapshot(off > 0)
	}
	return a.archive().CopySnapshot(ctx, c)
}

func (a *Archiver) setCopiesSnapshot(copies bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.copiesSnapshot = copies
}

// collectSnapshot records the outcome of the background copy of a snapshot's base, if that copy has ended.
func (a *Archiver) collectSnapshot(now time.Time) {
	w := &a.snapshots
	var err error
	select {
	case err = <-w.copied:
	default:
		return
	}
	w.cancel()
	s := *w.copying
	w.copying = nil
	w.copied = nil
	w.failed = nil
	if err == nil {
		a.noteSnapshotBase(s)
	}
	a.wantRetention()
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err == nil:
		a.covers[idOf(s)], w.tries = restore.ByOwnBase, 0
	case errors.Is(err, archive.ErrLocked):
		// Another server holds the lock and is making the base, so the archive does not count as outdated.
		w.notBefore = now.Add(roundRetry)
		a.outdatedSince = time.Time{}
	default:
		w.tries++
		w.failed = fmt.Errorf("snapshot %s has no base: %w", s.Name, err)
		w.notBefore = now.Add(backoff.Between(2*a.o.Every, baseRetry).After(w.tries))
	}
}

// dropSnapshot abandons the snapshot's base that is being made, if any.
func (a *Archiver) dropSnapshot() {
	if w := &a.snapshots; w.copying != nil {
		w.cancel()
		<-w.copied
		w.copying = nil
		w.copied = nil
	}
}

// retention returns the policy for pruning the archive, with the snapshots that must stay restorable.
func (a *Archiver) retention(ctx context.Context) retention.Keep {
	keep, stored := a.o.Keep, a.stored.Load()
	own, ok := a.own(ctx)
	if !ok || stored == nil || a.up.SuspectsFork() { // prune nothing, because this server may not know all that is needed
		return retention.Keep{Elsewhere: keep.Elsewhere}
	}
	hopeless := selected(a.namedSnapshots(), func(s Snapshot) bool {
		cover, checked := a.covers[idOf(s.Snapshot)]
		return s.Lost && checked && cover == restore.Uncovered
	})
	keep.Snapshots = slices.DeleteFunc(slices.Concat(own.Snapshots, stored.Snapshots), func(s archive.Snapshot) bool {
		return slices.ContainsFunc(hopeless, func(h archive.Snapshot) bool { return idOf(h) == idOf(s) })
	})
	keep.AsOf = own.Number
	if needed := a.host.Service.needed.Load(); needed != nil {
		keep.Needed = *needed
	}
	return keep
}

// snapshotSource adapts a snapshot to archive.Source.
type snapshotSource struct {
	*pointintime.Reader
	size int64
}

func (s *snapshotSource) Size() int64 { return s.size }

func (s *snapshotSource) ReadRanges(ctx context.Context, ranges []archive.Range) error {
	return readRanges(ctx, ranges, s.ReadAt)
}

// namedSnapshots returns the named snapshots that this server knows of, oldest first. It leaves out those that were
// taken in the middle of a rollback or restore, because they mix old and new content.
func (a *Archiver) namedSnapshots() (list []Snapshot) {
	if a.host.SnapshotStore == nil {
		return nil
	}
	own := a.host.SnapshotStore.Inventory()
	for _, b := range slices.Concat(own.Have, own.Missing) {
		s := archive.Snapshot{Name: b.Name, Number: b.Seq, Time: time.Unix(0, b.Time).UTC(), Size: b.Size, Held: b.Held(), AdminHeld: b.AdminHold}
		if b.Left > 0 {
			s.Expires = a.host.Wall().Add(b.Left).UTC().Truncate(time.Second)
		}
		if a.v.Spoiled(b.Name, b.Seq) == "" && !slices.ContainsFunc(list, func(o Snapshot) bool { return o.Name == s.Name }) {
			list = append(list, Snapshot{Snapshot: s, Lost: b.Lost})
		}
	}
	slices.SortFunc(list, func(a, b Snapshot) int { return cmp.Compare(a.Number, b.Number) })
	return list
}

// remaining returns the snapshots of list that any server has, or may have.
func (a *Archiver) remaining(ctx context.Context, list []archive.Snapshot) []archive.Snapshot {
	all := a.host.PointInTime.AllSnapshots(ctx)
	if store := a.host.SnapshotStore; store != nil && store.ListUnknown() || a.host.PointInTime.IsStale(ctx, &all) {
		return list
	}
	known := slices.Concat(all.Snapshots, all.Missing)
	return slices.DeleteFunc(list, func(s archive.Snapshot) bool { return !slices.ContainsFunc(known, isSnapshot(s)) })
}

func isSnapshot(s archive.Snapshot) func(client.Snapshot) bool {
	return func(b client.Snapshot) bool { return b.Seq == uint64(s.Number) && b.Time.Equal(s.Time) }
}

// openSnapshot opens a snapshot for reading, on this server or on another that has its content.
func (a *Archiver) openSnapshot(ctx context.Context, s archive.Snapshot) (*pointintime.Reader, error) {
	all := a.host.PointInTime.AllSnapshots(ctx).Snapshots
	i := slices.IndexFunc(all, isSnapshot(s))
	if i < 0 {
		return nil, errors.New("no server that answers has the snapshot's content")
	}
	return a.host.PointInTime.OpenSnapshot(ctx, all[i])
}

// changesPage is the number of extents that the method changes requests at a time.
const changesPage = 1 << 15

// changes calls visit for each extent in which two snapshots may differ.
func (a *Archiver) changes(ctx context.Context, from, to archive.Snapshot, visit func(record.Extent)) error {
	c, err := a.host.PointInTime.Changes(ctx, from.Name, to.Name)
	if err == nil && (!isSnapshot(from)(c.From) || !isSnapshot(to)(c.To)) {
		return fmt.Errorf("snapshot %s or %s was replaced", from.Name, to.Name)
	}
	for next, more := int64(0), true; more && err == nil; more = next != 0 {
		var list []record.Extent
		list, next, err = c.Extents(ctx, next, changesPage)
		for _, x := range list {
			visit(x)
		}
	}
	return err
}

package retention_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

// lockedOrigin is a clone's origin for which no Retainer runs, as if its servers were down.
type lockedOrigin struct {
	*modeltest.Prunable
	store *lockingStore
	lock  objstore.Retention
	now   time.Time
}

func newLockedOrigin(t *testing.T) *lockedOrigin {
	p := modeltest.NewPrunable(t)
	return &lockedOrigin{p, &lockingStore{p.Memory, map[string]time.Time{}}, objstore.Retention{For: 30 * modeltest.OneDay, Mode: objstore.Compliance}, time.Now()}
}

// sharing describes a clone of the state just after the origin's base i.
func (o *lockedOrigin) sharing(i int) retention.Living {
	return retention.Living{SameAs: &archive.SameAs{Origin: archive.SharedState{Volume: modeltest.VolumeID, Number: o.Bases[i].At.Seq + 1}, First: 1, Last: 5}}
}

func (o *lockedOrigin) extend(clone byte, living retention.Living) (requests uint64, err error) {
	r := &retention.Retainer{Retention: o.lock}
	_, err = r.Extend(o.T.Context(), &archive.Archive{Store: o.store, Volume: record.VolumeID{clone}}, living, o.now)
	return r.Requests.Load(), err
}

// unlocked returns the objects without a lock that a restore from the oldest base needs.
func (o *lockedOrigin) unlocked() []string {
	a, base := o.Archive, o.Bases[0].BaseName
	sums, unread := a.EmptyPlan().Add(o.T.Context(), base)
	segments, unlisted := a.Segments(o.T.Context(), base.From.Seq)
	o.Must(nil, errors.Join(unread, unlisted))
	names := []string{a.DescriptionName(), a.ManifestName(), objstore.Join(a.Dir(objstore.BasesDir), base.ObjectName())}
	for _, sum := range sums {
		names = append(names, a.ChunkName(sum))
	}
	for _, segment := range segments {
		names = append(names, a.SegmentName(segment))
	}
	return slices.DeleteFunc(names, func(name string) bool { return o.store.until[name].Equal(o.lock.Until(o.now)) })
}

func TestClonesLockTheirSharedStateOnce(t *testing.T) {
	o := newLockedOrigin(t)
	o.Must(o.extend(8, o.sharing(1)))
	const headAndDescription = 2
	want := uint64(len(o.unlocked()) + 2*headAndDescription)
	if got, err := o.extend(9, o.sharing(0)); err != nil || got != want || len(o.unlocked()) > 0 {
		t.Errorf("a clone of an older state makes %d requests, want %d; %v are not locked: %v", got, want, o.unlocked(), err)
	}
	if got, err := o.extend(10, o.sharing(0)); err != nil || got != headAndDescription {
		t.Errorf("a second clone of that state makes %d requests: %v", got, err)
	}
	note := fmt.Sprintf("volumes/%s/retained/%016x.compliance.shared.%s", modeltest.VolumeID, o.lock.Until(o.now).Unix(), o.Bases[0].ObjectName())
	o.Must(o.store.Get(t.Context(), note, 1024))

	clear(o.store.until) // the notes lie, as if a thief had written them
	if _, err := o.extend(9, o.sharing(0)); err != nil || len(o.unlocked()) > 0 {
		t.Errorf("%v are not locked: %v", o.unlocked(), err)
	}
}

func TestWrittenCloneLocksItsOriginUntilItHasItsOwnBases(t *testing.T) {
	o := newLockedOrigin(t)
	living := o.sharing(0)
	living.SameAs.Ended = o.now
	want := func(what string, locks bool) {
		t.Helper()
		o.now = o.now.Add(o.lock.Period())
		if _, err := o.extend(9, living); err != nil || (len(o.unlocked()) == 0) != locks {
			t.Errorf("%s: %v are not locked: %v", what, o.unlocked(), err)
		}
	}
	clone := o.Archive.Sibling(record.VolumeID{9})
	want("no base", true)
	modeltest.Small(t, clone)
	want("a base", false)
	s := archive.Snapshot{Name: "unwritten", Number: 5, Time: modeltest.Noon}
	living.Snapshots = []archive.Snapshot{s}
	want("a snapshot from before the write", true)
	name := objstore.Join(clone.Dir(objstore.BasesDir), s.BaseName().ObjectName())
	o.Must(nil, o.store.Put(t.Context(), name, []byte("torn"), false))
	want("a damaged base of that snapshot", true)
	o.Must(nil, o.store.Delete(t.Context(), name))
	o.Must(nil, clone.CopySnapshot(t.Context(), archive.SnapshotCopy{Snapshot: s, Server: "a", Source: modeltest.Still("first")}))
	want("a base of that snapshot", false)
	living.Snapshots = nil
	maps.DeleteFunc(o.Memory.Objects, func(name string, _ []byte) bool { return strings.HasPrefix(name, clone.Dir(objstore.ChunksDir)) })
	want("a base without its chunks", true)
}

func TestCloneDropsAPlanFromBeforeItsSnapshotsBase(t *testing.T) {
	o := newLockedOrigin(t)
	living := o.sharing(0)
	plan, err := restore.PlanShared(t.Context(), o.Archive, living.SameAs.Origin)
	o.Must(nil, err)
	living.SameAs.Origin.Taken = modeltest.Noon.UnixNano()
	living.Planned = retention.SharedPlanOf(living.SameAs.Origin, plan)
	s := living.SameAs.Origin.Snapshot()
	o.Must(nil, o.Archive.CopySnapshot(t.Context(), archive.SnapshotCopy{Snapshot: s, Server: "a", Source: modeltest.Still("first")}))
	o.Must(o.extend(9, living))
	if name := objstore.Join(o.Archive.Dir(objstore.BasesDir), s.BaseName().ObjectName()); o.store.until[name].IsZero() {
		t.Errorf("%s is not locked", name)
	}
}

func TestCloneFindsAnOverwrittenChunkOfItsOrigin(t *testing.T) {
	o := newLockedOrigin(t)
	o.Memory.Age(time.Hour)
	name := o.Archive.ChunkName(o.Bases[0].Chunks[0].Sum)
	o.Must(nil, o.store.Put(t.Context(), name, make([]byte, len(o.Memory.Objects[name])), false))
	o.Must(o.extend(9, o.sharing(0)))
	if _, err := o.extend(9, o.sharing(0)); !errors.Is(err, restore.ErrUnshared) {
		t.Errorf("got %v, want ErrUnshared", err)
	}
}

// At a store that redates what it extends, all chunks look replaced.
func TestCloneReadsNoChunkOfAnotherState(t *testing.T) {
	o := newLockedOrigin(t)
	o.Memory.Age(time.Hour)
	name := o.Archive.ChunkName(o.Bases[3].Chunks[0].Sum)
	o.Must(nil, o.store.Put(t.Context(), name, make([]byte, len(o.Memory.Objects[name])), false))
	o.Must(o.extend(9, o.sharing(0)))
	o.Must(nil, o.store.List(t.Context(), o.Archive.Dir(objstore.DamagedDir), "", func(mark objstore.Object) error {
		return fmt.Errorf("the clone has read the chunk %s", mark.Name)
	}))
}

// countedLocks counts the locks that are read back.
type countedLocks struct {
	*lockingStore
	reads atomic.Int64
}

func (s *countedLocks) LockOf(ctx context.Context, name string) (objstore.ObjectLock, error) {
	s.reads.Add(1)
	return s.lockingStore.LockOf(ctx, name)
}

func TestClonesReadTheLocksOfTheirRecordsOnce(t *testing.T) {
	const segments = 20
	o := newLockedOrigin(t)
	reads := func(clone byte) int64 {
		living, store := o.sharing(0), &countedLocks{lockingStore: o.store}
		living.SameAs.Origin.Number = o.Commit
		o.Must((&retention.Retainer{Retention: o.lock}).Extend(t.Context(), &archive.Archive{Store: store, Volume: record.VolumeID{clone}}, living, o.now))
		return store.reads.Load()
	}
	for range 2 { // the second state has the same base, and records without a lock
		for range segments {
			o.Put(0, archive.BlockBytes)
			o.Send(0, false)
		}
		if first, second := reads(8), reads(9); first < segments || second > segments/2 {
			t.Errorf("the first clone reads %d locks, and the second %d", first, second)
		}
		note := fmt.Sprintf("volumes/%s/retained/%016x.compliance.checked.%016x", modeltest.VolumeID, o.lock.Until(o.now).Unix(), uint64(o.Commit))
		o.Must(o.store.Get(t.Context(), note, 1024))
	}
}

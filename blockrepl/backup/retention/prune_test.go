package retention_test

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestPruningSparesSnapshots(t *testing.T) {
	bases := func(numbers ...record.Seq) (list []archive.BaseName) {
		for _, n := range numbers {
			list = append(list, archive.BaseName{At: record.Pos{Seq: n}})
		}
		return list
	}
	at := func(n record.Seq) archive.Snapshot { return archive.Snapshot{Number: n, Time: modeltest.Noon} }
	own := []archive.BaseName{at(15).BaseName()}
	for name, c := range map[string]struct {
		keep retention.Keep
		goes []archive.BaseName
	}{
		"it has its own base":       {retention.Keep{Snapshots: []archive.Snapshot{at(15)}, AsOf: 40}, bases(10, 20)},
		"another needs the second":  {retention.Keep{Snapshots: []archive.Snapshot{at(15), at(25)}, AsOf: 40}, bases(10)},
		"another needs the first":   {retention.Keep{Snapshots: []archive.Snapshot{at(15), at(10)}, AsOf: 40}, nil},
		"another precedes them all": {retention.Keep{Snapshots: []archive.Snapshot{at(15), at(5)}, AsOf: 40}, bases(10, 20)},
		"it was removed":            {retention.Keep{AsOf: 40}, append(bases(10, 20), own...)},
		"it is unknown here yet":    {retention.Keep{AsOf: 14}, bases(10, 20)},
	} {
		if old, kept, stay := c.keep.Spare(bases(10, 20), bases(30), own); !slices.Equal(old, c.goes) || len(old)+len(kept)+len(stay) != 4 {
			t.Errorf("%s: %v go, %v and %v stay; want that %v go", name, old, kept, stay, c.goes)
		}
	}
}

// The servers would soon store lost chunks again, so only this test sees a pruning that deletes them.
func TestPruningKeepsTheChunksOfASnapshot(t *testing.T) {
	ctx, a := t.Context(), &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
	s := archive.Snapshot{Name: "first", Number: 1, Time: modeltest.Noon, Size: 1024}
	if err := a.CopySnapshot(ctx, archive.SnapshotCopy{Snapshot: s, Server: "a", Source: modeltest.Still("first")}); err != nil {
		t.Fatal(err)
	}
	for _, number := range []record.Seq{2, 3} {
		base, err := a.CopyChunks(ctx, modeltest.Still(string([]byte{byte(number)})), archive.CopyOptions{})
		if err == nil {
			base.BaseName = archive.BaseName{At: record.Pos{Seq: number}, From: record.Pos{Seq: number}, Time: int64(number)}
			err = a.PutBase(ctx, base)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	lock, err := a.Lock(ctx, "a")
	if err != nil {
		t.Fatal(err)
	}
	if deleted, err := retention.Prune(ctx, a, lock, retention.Keep{Age: time.Hour, Snapshots: []archive.Snapshot{s}, AsOf: 3}, time.Now()); err != nil || deleted != 5 {
		t.Errorf("%d objects are deleted, %v; want the older base, its chunk and the three objects of its index", deleted, err)
	}
	if p, err := restore.PlanSnapshot(ctx, a, s); !bytes.HasPrefix(modeltest.Restored(t, p, err), []byte("first")) {
		t.Error("the snapshot has another content")
	}
}

// lateBases lists only the bases that it knows, and all other objects.
type lateBases struct {
	objstore.Store
	known []archive.BaseName
}

func (s lateBases) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	return s.Store.List(ctx, dir, after, func(o objstore.Object) error {
		if name, _ := archive.ParseBase(o.Name); strings.HasSuffix(dir, objstore.BasesDir) && !slices.Contains(s.known, name) {
			return nil
		}
		return visit(o)
	})
}

func TestPruningSparesTheNewBaseBeforeItIsListed(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 9, 1<<20, false)
	ctx, a := t.Context(), w.Up[0].Archive
	w.Scatter(3, 1<<20)
	w.NextBase(retention.Keep{})
	known, err := a.Bases(ctx)
	if err != nil {
		t.Fatal(err)
	}
	a.Store = lateBases{m, known}
	w.Scatter(3, 1<<20)
	b := w.NextBase(retention.Keep{Age: time.Nanosecond})
	a.Store = m
	if left, err := a.Bases(ctx); err != nil || slices.Contains(left, known[0]) {
		t.Fatalf("nothing was pruned: %v, %v", left, err)
	}
	end, _ := w.Up[0].End()
	if err := a.Audit(ctx, b.BaseName, end, new(archive.Watch)); err != nil {
		t.Error(err)
	}
}

func TestPruningGoesOnWithoutALayersListOfObjects(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 10, 1<<20, false)
	ctx, a := t.Context(), w.Up[0].Archive
	w.Scatter(3, 1<<20)
	w.NextBase(retention.Keep{}) // takes the place of the first base
	w.Scatter(3, 1<<20)
	b := w.NextBase(retention.Keep{})
	plan, err := a.Plan(ctx, b.BaseName)
	if err != nil {
		t.Fatal(err)
	}
	delete(m.Objects, a.ChunkName(b.Layers[2].Objects))
	garbage := a.ChunkName(archive.Sum{1})
	m.Objects[garbage] = []byte("of no base")
	w.Scatter(3, 1<<20)
	w.NextBase(retention.Keep{Age: time.Nanosecond}) // one pruning deletes only the first base
	if m.Objects[garbage] != nil {
		t.Error("no chunk was deleted")
	}
	for _, sum := range plan.Chunks {
		if sum != b.Layers[2].Objects && m.Objects[a.ChunkName(sum)] == nil {
			t.Errorf("object %s of a kept base was deleted", sum)
		}
	}
}

func TestSenderStoresAnIndexForManySegmentsAndNoneWhileIdle(t *testing.T) {
	store := storetest.NewMemoryStore()
	w := modeltest.NewWorld(t, seeds.Next(t), nil, store)
	u, a := w.Up[0], w.Up[0].Archive
	round := func() {
		if err := u.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := u.Send(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	round()
	for range 2*archive.IndexAfterSegments + 5 {
		w.Add(record.NewZero(0, 512))
		w.CommitTo(w.Last().Seq)
		round()
		round()
	}
	if got := len(store.Names(a.Dir(objstore.IndexDir))); got != 2 {
		t.Fatalf("got %d indexes for %d parts, want 2", got, len(store.Names(a.Dir(objstore.SegmentsDir))))
	}
	err := retention.DeleteRecordsUpTo(t.Context(), a, archive.IndexAfterSegments+3)
	if got := len(store.Names(a.Dir(objstore.IndexDir))); err != nil || got != 1 {
		t.Errorf("after a pruning: got %d indexes, %v; want the one that still has parts", got, err)
	}
	if _, err := retention.RemoveUnneeded(t.Context(), a, "vol0", "a", retention.Keep{}, false); err != nil || len(store.Names(a.Dir(objstore.IndexDir))) != 0 {
		t.Errorf("after a removal: got the indexes %v, %v", store.Names(a.Dir(objstore.IndexDir)), err)
	}
}

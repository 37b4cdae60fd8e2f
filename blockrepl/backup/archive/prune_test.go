package archive

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestPruningSparesSnapshots(t *testing.T) {
	bases := func(numbers ...record.Seq) (list []BaseName) {
		for _, n := range numbers {
			list = append(list, BaseName{At: record.Pos{Seq: n}})
		}
		return list
	}
	at := func(n record.Seq) Snapshot { return Snapshot{Number: n, Time: noon} }
	own := []BaseName{at(15).baseName()}
	for name, c := range map[string]struct {
		keep Keep
		goes []BaseName
	}{
		"it has its own base":       {Keep{Snapshots: []Snapshot{at(15)}, AsOf: 40}, bases(10, 20)},
		"another needs the second":  {Keep{Snapshots: []Snapshot{at(15), at(25)}, AsOf: 40}, bases(10)},
		"another needs the first":   {Keep{Snapshots: []Snapshot{at(15), at(10)}, AsOf: 40}, nil},
		"another precedes them all": {Keep{Snapshots: []Snapshot{at(15), at(5)}, AsOf: 40}, bases(10, 20)},
		"it was removed":            {Keep{AsOf: 40}, append(bases(10, 20), own...)},
		"it is unknown here yet":    {Keep{AsOf: 14}, bases(10, 20)},
	} {
		if old, kept, stay := c.keep.spare(bases(10, 20), bases(30), own); !slices.Equal(old, c.goes) || len(old)+len(kept)+len(stay) != 4 {
			t.Errorf("%s: %v go, %v and %v stay; want that %v go", name, old, kept, stay, c.goes)
		}
	}
}

// The servers would soon store lost chunks again, so only this test sees a pruning that deletes them.
func TestPruningKeepsTheChunksOfASnapshot(t *testing.T) {
	ctx, a := t.Context(), &Archive{Store: newMemoryStore(), Volume: volumeID}
	s := Snapshot{Name: "first", Number: 1, Time: noon, Size: 1024}
	if err := a.CopySnapshot(ctx, SnapshotCopy{Snapshot: s, Server: "a", Source: still("first")}); err != nil {
		t.Fatal(err)
	}
	for _, number := range []record.Seq{2, 3} {
		base, err := a.CopyChunks(ctx, still{byte(number)}, CopyOptions{})
		if err == nil {
			base.BaseName = BaseName{At: record.Pos{Seq: number}, From: record.Pos{Seq: number}, Time: int64(number)}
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
	if deleted, err := a.Prune(ctx, lock, Keep{Age: time.Hour, Snapshots: []Snapshot{s}, AsOf: 3}, time.Now()); err != nil || deleted != 5 {
		t.Errorf("%d objects are deleted, %v; want the older base, its chunk and the three objects of its index", deleted, err)
	}
	if p, err := a.PlanSnapshot(ctx, s); !bytes.HasPrefix(restored(t, p, err), []byte("first")) {
		t.Error("the snapshot has another content")
	}
}

// lateBases lists only the bases that it knows, and all other objects.
type lateBases struct {
	Store
	known []BaseName
}

func (s lateBases) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	return s.Store.List(ctx, dir, after, func(o Object) error {
		if name, _ := parseBase(o.Name); strings.HasSuffix(dir, basesDir) && !slices.Contains(s.known, name) {
			return nil
		}
		return visit(o)
	})
}

func TestPruningSparesTheNewBaseBeforeItIsListed(t *testing.T) {
	w, m := filledWorld(t, 9, 1<<20, false)
	ctx, a := t.Context(), w.up[0].Archive
	w.scatter(3, 1<<20)
	w.nextBase(Keep{})
	known, err := a.Bases(ctx)
	if err != nil {
		t.Fatal(err)
	}
	a.Store = lateBases{m, known}
	w.scatter(3, 1<<20)
	b := w.nextBase(Keep{Age: time.Nanosecond})
	a.Store = m
	if left, err := a.Bases(ctx); err != nil || slices.Contains(left, known[0]) {
		t.Fatalf("nothing was pruned: %v, %v", left, err)
	}
	end, _ := w.up[0].End()
	if err := a.Audit(ctx, b.BaseName, end, new(Watch)); err != nil {
		t.Error(err)
	}
}

func TestPruningGoesOnWithoutALayersListOfObjects(t *testing.T) {
	w, m := filledWorld(t, 10, 1<<20, false)
	ctx, a := t.Context(), w.up[0].Archive
	w.scatter(3, 1<<20)
	b := w.nextBase(Keep{})
	sums, err := a.objectsToKeep(ctx, b.Layers[1])
	if err != nil {
		t.Fatal(err)
	}
	delete(m.list, a.chunkName(b.Layers[1].Objects))
	garbage := a.chunkName(Sum{1})
	m.list[garbage] = []byte("of no base")
	w.scatter(3, 1<<20)
	w.nextBase(Keep{Age: time.Nanosecond}) // one pruning deletes only the first base
	if m.list[garbage] != nil {
		t.Error("no chunk was deleted")
	}
	for _, sum := range sums {
		if sum != b.Layers[1].Objects && m.list[a.chunkName(sum)] == nil {
			t.Errorf("object %s of a kept base was deleted", sum)
		}
	}
}

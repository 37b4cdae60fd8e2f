package archive_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

// answering answers the deletions of chunks with result, and deletes none.
type answering struct {
	objstore.Store
	result error
}

func (s answering) Delete(ctx context.Context, name string) error {
	if strings.Contains(name, "/"+objstore.ChunksDir+"/") {
		return s.result
	}
	return s.Store.Delete(ctx, name)
}

// retireLayer begins to delete the objects of a layer. result is the store's answer, but nothing is deleted.
func retireLayer(t *testing.T, a *archive.Archive, layer archive.Layer, result error) {
	t.Helper()
	sums, err := a.ObjectsOf(t.Context(), layer)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, sum := range sums {
		names = append(names, a.ChunkName(sum))
	}
	deleter := &archive.Archive{Store: answering{a.Store, result}, Key: a.Key, Volume: a.Volume}
	l, err := deleter.Lock(t.Context(), "c")
	if err != nil {
		t.Fatal(err)
	}
	err = l.Retire(t.Context(), names, func() error { return l.Delete(t.Context(), names[0]) })
	if err := errors.Join(err, l.Release(t.Context())); !errors.Is(err, result) {
		t.Fatalf("got %v, want %v", err, result)
	}
}

var retiredContent = bytes.Repeat([]byte("old."), archive.BlockBytes/4)

// rewrite writes retiredContent, and stores a base.
func rewrite(w *modeltest.World) *archive.Base {
	w.Busy = 0
	w.Add(record.NewWrite(0, retiredContent))
	w.CommitTo(w.Last().Seq)
	return w.NextBase(retention.Keep{})
}

// Release 0.6.0 reads only version 2, so no other base may get version 3.
func TestOnlyAnUnconfirmedDeletionRenamesChunks(t *testing.T) {
	m := storetest.NewMemoryStore()
	w := modeltest.NewWorld(t, 5, nil, m)
	a := w.Up[0].Archive
	last := rewrite(w)
	for i, step := range []struct {
		result  error
		version byte
	}{{nil, 2}, {fs.ErrPermission, 2}, {objstore.ErrSilent, 3}, {nil, 3}, {objstore.ErrSilent, 3}} {
		retireLayer(t, a, last.Layers[0], step.result)
		b := rewrite(w)
		shares := archive.SameContent(b.Layers[0], last.Layers[0])
		if version := m.Objects[a.BasePath(b.BaseName)][3]; version != step.version || shares != (step.result != objstore.ErrSilent) {
			t.Errorf("step %d: got version %d, want %d; the base shares its objects: %v", i, version, step.version, shares)
		}
		w.Check()
		last = b
	}
}

func TestBaseInheritsNoRetiredChunk(t *testing.T) {
	w := modeltest.NewWorld(t, 5, nil, storetest.NewMemoryStore())
	first := rewrite(w).Layers[0]
	retireLayer(t, w.Up[0].Archive, first, objstore.ErrSilent)
	w.Put(archive.ChunkBytes, archive.BlockBytes)
	if b := w.NextBase(retention.Keep{}); archive.SameContent(b.Layers[0], first) {
		t.Error("the base has inherited the layer")
	}
	w.Newest()
}

func TestPausedServerPublishesNoBaseWithARetiredChunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		w := modeltest.NewWorld(t, 5, nil, storetest.NewMemoryStore())
		first := rewrite(w).Layers[0]
		w.Put(archive.ChunkBytes, archive.BlockBytes)
		w.Send(0, true)
		c, err := w.Up[0].BeginCopy(ctx, nil)
		if err == nil {
			err = c.Run(ctx, w, archive.CopyOptions{}, func() (record.Seq, error) { return w.Commit, nil })
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(archive.LockFor) // virtual time
		retireLayer(t, w.Up[0].Archive, first, objstore.ErrSilent)
		if b, _, err := c.Finish(ctx, retention.Keep{}); b != nil || !errors.Is(err, objstore.ErrMissing) {
			t.Errorf("got %v, %v; want ErrMissing", b, err)
		}
	})
}

// Every later version must read the archive in testdata/renamed3.txt. The names of its first base's objects are retired.
func TestBaseOfVersion3IsRead(t *testing.T) {
	const file = "testdata/renamed3.txt"
	if *writeGolden {
		m := storetest.NewMemoryStore()
		w := modeltest.NewWorld(t, 5, nil, m)
		retireLayer(t, w.Up[0].Archive, rewrite(w).Layers[0], objstore.ErrSilent)
		rewrite(w)
		saveFixture(t, file, m)
	}
	a := &archive.Archive{Store: storetest.LoadFixture(t, file), Volume: modeltest.VolumeID}
	p, err := restore.PlanNewest(t.Context(), a)
	if got := modeltest.Restored(t, p, err); !bytes.HasPrefix(got, retiredContent) || !p.Base.Layers[0].Renamed {
		t.Errorf("the base has another content, or other layers: %+v", p.Base)
	}
	if c, err := restore.Verify(t.Context(), a, true, func(int, int) {}); err != nil || len(c.Damage) > 0 || c.Chunks != 8 {
		t.Errorf("verify: %+v, %v", c, err)
	}
	if s, err := a.ReusableChunks(t.Context()); err != nil || s.Has(a.Key.Sum(retiredContent)) {
		t.Errorf("the list of retired names is not read: %v", err)
	}
}

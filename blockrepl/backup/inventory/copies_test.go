package inventory_test

import (
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: after a move to a cluster of another name, removing the volume gave its name back to the stale original.
func TestRemovedCopyLeavesItsNameOnlyToALivingOriginal(t *testing.T) {
	ctx, store := t.Context(), storetest.NewMemoryStore()
	hour := func(n time.Duration) time.Time { return modeltest.Noon.Add(n * time.Hour) }
	original := &archive.Archive{Store: store, Volume: modeltest.Ancestor}
	modeltest.Describe(t, original, archive.Description{Cluster: "lab", Name: "db", Size: 1024, Created: modeltest.Noon, Written: hour(2)})
	modeltest.Describe(t, &archive.Archive{Store: store, Volume: modeltest.VolumeID}, archive.Description{Cluster: "far", Name: "db", Size: 1024, Created: hour(1), Written: hour(4), Removed: hour(4),
		Continues: &archive.Origin{Volume: modeltest.Ancestor, Number: 7, Time: hour(1)}})
	beats := archive.NewHeartbeatWriter(store, nil, record.Incarnation{1})
	for i, want := range []error{terms.ErrSeveral, nil} {
		seen := hour(time.Duration(3 + 2*i))
		if err := beats.Put(ctx, seen, []archive.HeartbeatEntry{{Volume: original.Volume}}); err != nil {
			t.Fatal(err)
		}
		c, err := inventory.ReadCatalog(ctx, store, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Find("db"); !errors.Is(err, want) {
			t.Errorf("the original was last seen at %v: got %v, want %v", seen, err, want)
		}
		own := c.History.ReadBy([]terms.Listed{{ID: modeltest.Ancestor}})
		if a, err := own.Resolve(terms.Query{Name: "db"}); err != nil || a.Volume != modeltest.Ancestor {
			t.Errorf("the original's own cluster gets %v, %v", a.Volume, err)
		}
	}
}

func TestFindChoosesAmongNamesakes(t *testing.T) {
	entry := func(id byte, change func(*inventory.Entry)) *inventory.Entry {
		e := &inventory.Entry{Description: archive.Description{Volume: record.VolumeID{id}, Name: "vol0", Written: modeltest.Noon}, Manifest: new(archive.Manifest)}
		change(e)
		return e
	}
	plain := func(*inventory.Entry) {}
	continues := func(id byte, o archive.Origin) func(*inventory.Entry) {
		o.Volume = record.VolumeID{id}
		return func(e *inventory.Entry) { e.Continues = &o }
	}
	for name, c := range map[string]struct {
		first, second func(*inventory.Entry)
		want          byte // 0 for ErrSeveral
	}{
		"unrelated":                  {plain, plain, 0},
		"one is empty":               {func(e *inventory.Entry) { e.Manifest, e.Unwritten = nil, true }, plain, 2},
		"one was removed":            {func(e *inventory.Entry) { e.Removed = modeltest.Noon }, plain, 2},
		"restored after the loss":    {plain, continues(1, archive.Origin{Time: modeltest.Noon.Add(time.Hour)}), 2},
		"restored beside the living": {plain, continues(1, archive.Origin{Time: modeltest.Noon.Add(-time.Hour)}), 0},
		"activated":                  {plain, continues(1, archive.Origin{Successor: true, Generation: 1}), 2},
		"the way back":               {continues(2, archive.Origin{Successor: true, Generation: 2}), continues(1, archive.Origin{Successor: true, Generation: 1}), 1},
	} {
		e, err := inventory.NewCatalog(entry(1, c.first), entry(2, c.second)).Resolve(terms.Query{Name: "vol0"})
		if c.want == 0 && !errors.Is(err, terms.ErrSeveral) || c.want != 0 && (err != nil || e.Volume[0] != c.want) {
			t.Errorf("%s: got %+v, %v; want volume %d", name, e, err, c.want)
		}
	}
}

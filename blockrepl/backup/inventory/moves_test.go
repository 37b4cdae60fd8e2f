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
)

// Bug: after a move to a cluster of another name, removing the volume gave its name back to the stale original.
func TestRemovedCopyLeavesItsNameOnlyToALivingOriginal(t *testing.T) {
	ctx, store := t.Context(), storetest.NewMemoryStore()
	hour := func(n time.Duration) time.Time { return modeltest.Noon.Add(n * time.Hour) }
	original := &archive.Archive{Store: store, Volume: modeltest.Ancestor}
	modeltest.Describe(t, original, archive.Description{Cluster: "lab", Name: "db", Size: 1024, Created: modeltest.Noon, Written: hour(2)})
	modeltest.Describe(t, &archive.Archive{Store: store, Volume: modeltest.VolumeID}, archive.Description{Cluster: "far", Name: "db", Size: 1024, Created: hour(1), Written: hour(4), Removed: hour(4),
		Continues: &archive.Origin{Volume: modeltest.Ancestor, Number: 7, Time: hour(1)}})
	for seen, want := range map[time.Time]error{hour(3): terms.ErrSeveral, hour(5): nil} {
		if err := original.PutVolumeHeartbeat(ctx, archive.VolumeHeartbeat{Time: seen}, time.Time{}); err != nil {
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

func TestCloneCountsAsUnchangedUntilItsSharingEnds(t *testing.T) {
	for _, ended := range []time.Time{{}, modeltest.Noon} {
		e := &inventory.Entry{Description: archive.Description{SameAs: &archive.SameAs{First: 1, Last: 5, Ended: ended}}}
		if got, err := inventory.IsUnchangedSince(t.Context(), new(archive.Archive), e, 3); err != nil || got != ended.IsZero() {
			t.Errorf("ended at %v: got %v, %v", ended, got, err)
		}
	}
}

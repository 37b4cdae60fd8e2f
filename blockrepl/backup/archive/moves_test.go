package archive

import (
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Bug: after a move to a cluster of another name, removing the volume gave its name back to the stale original.
func TestRemovedCopyLeavesItsNameOnlyToALivingOriginal(t *testing.T) {
	ctx, store := t.Context(), newMemoryStore()
	hour := func(n time.Duration) time.Time { return noon.Add(n * time.Hour) }
	original := &Archive{Store: store, Volume: ancestor}
	describe(t, original, Description{Cluster: "lab", Name: "db", Size: 1024, Created: noon, Written: hour(2)})
	describe(t, &Archive{Store: store, Volume: volumeID}, Description{Cluster: "far", Name: "db", Size: 1024, Created: hour(1), Written: hour(4), Removed: hour(4),
		Continues: &Origin{Volume: ancestor, Number: 7, Time: hour(1)}})
	for seen, want := range map[time.Time]error{hour(3): terms.ErrSeveral, hour(5): nil} {
		if err := original.PutVolumeHeartbeat(ctx, VolumeHeartbeat{Time: seen}, time.Time{}); err != nil {
			t.Fatal(err)
		}
		c, err := ReadCatalog(ctx, store, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Find("db"); !errors.Is(err, want) {
			t.Errorf("the original was last seen at %v: got %v, want %v", seen, err, want)
		}
		own := c.History.ReadBy([]terms.Listed{{ID: ancestor}})
		if a, err := own.Resolve(terms.Query{Name: "db"}); err != nil || a.Volume != ancestor {
			t.Errorf("the original's own cluster gets %v, %v", a.Volume, err)
		}
	}
}

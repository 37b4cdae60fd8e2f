package transfer

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
)

func TestFoundImageIsNeededOnlyForAListedSnapshotThatNoCopyHasIntact(t *testing.T) {
	found := []snapshot.Snapshot{{Name: "s", Seq: 7, Time: 1}}
	misses := &Report{Inventory: snapshot.Inventory{Missing: found}}
	has := &Report{Inventory: snapshot.Inventory{Have: found}}
	damaged := &Report{Inventory: snapshot.Inventory{Have: []snapshot.Snapshot{{Name: "s", Seq: 7, Time: 1, Damaged: true}}}}
	namesake := &Report{Inventory: snapshot.Inventory{Missing: []snapshot.Snapshot{{Name: "s", Seq: 7, Time: 2}}}}
	for name, row := range map[string]struct {
		reports []*Report
		want    int
	}{
		"missing everywhere":  {[]*Report{misses, misses}, 1},
		"damaged":             {[]*Report{misses, damaged}, 1},
		"no answer":           {[]*Report{nil}, 1},
		"another copy has it": {[]*Report{misses, nil, has}, 0},
		"removed":             {[]*Report{{}}, 0},
		"of another history":  {[]*Report{namesake}, 0},
	} {
		if got := NeededOf(found, row.reports); len(got) != row.want {
			t.Errorf("%s: got %v, want %d snapshots", name, got, row.want)
		}
	}
}

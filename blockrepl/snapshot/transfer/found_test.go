package transfer

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
)

func TestFoundImageIsNeededUnlessItsSnapshotIsIntactElsewhereOrRemoved(t *testing.T) {
	found := []snapshot.Snapshot{{Name: "s", Seq: 7, Time: 1}}
	misses := &Report{Inventory: snapshot.Inventory{Missing: found}}
	has := &Report{Inventory: snapshot.Inventory{Have: found}}
	damaged := &Report{Inventory: snapshot.Inventory{Have: []snapshot.Snapshot{{Name: "s", Seq: 7, Time: 1, Damaged: true}}}}
	namesake := &Report{Inventory: snapshot.Inventory{Missing: []snapshot.Snapshot{{Name: "s", Seq: 7, Time: 2}}}}
	for name, row := range map[string]struct {
		master  *Report
		reports []*Report
		want    int
	}{
		"missing everywhere":  {misses, []*Report{misses, misses}, 1},
		"damaged":             {misses, []*Report{misses, damaged}, 1},
		"no answer":           {nil, nil, 1},
		"no master":           {nil, []*Report{{}}, 1},
		"the list is unknown": {&Report{ListUnknown: true}, []*Report{{ListUnknown: true}}, 1},
		"another copy has it": {nil, []*Report{misses, has}, 0},
		"removed":             {&Report{}, []*Report{{}}, 0},
		"of another history":  {namesake, []*Report{namesake}, 0},
	} {
		if got := NeededOf(found, row.master, row.reports); len(got) != row.want {
			t.Errorf("%s: got %v, want %d snapshots", name, got, row.want)
		}
	}
}

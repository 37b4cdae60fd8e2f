package populate

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Two rollbacks in one second had the same snapshot, and the second lost its target.
func TestConsecutiveRollbacksKeepEachPriorState(t *testing.T) {
	var list client.VolumeSnapshots
	for _, want := range []string{"before-rollback-19700101-000001", "before-rollback-19700101-000001-2", "before-rollback-19700101-000001-3"} {
		name := undoName(time.Unix(1, 0), &list)
		if name != want {
			t.Errorf("got %s, want %s", name, want)
		}
		list.Snapshots = append(list.Snapshots, client.Snapshot{Name: name})
	}
}

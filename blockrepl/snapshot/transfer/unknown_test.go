package transfer

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: the order of a map chose between two snapshots of one name.
func TestRecoveredListPrefersTheNewerSnapshotOfAName(t *testing.T) {
	monday := func(seq record.Seq) []snapshot.Snapshot { return []snapshot.Snapshot{{Name: "monday", Seq: seq}} }
	s := pollResult{self: record.MustServerID("a"), reports: map[record.ServerID]*Report{
		record.MustServerID("b"): {Inventory: snapshot.Inventory{Have: monday(7)}},
		record.MustServerID("c"): {Inventory: snapshot.Inventory{Have: monday(90)}},
	}}
	if got := s.mergeLists(monday(3)).Missing; len(got) != 3 || got[0].Seq != 90 {
		t.Errorf("got %+v, want all three, and number 90 first", got)
	}
}

package settings

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

func TestLaterBoundTravelsWithTheSettings(t *testing.T) {
	const id = "00000000000000a1"
	const stored = `{"bounds":[{"id":"00000000000000a1","version":7,"bytes":4096}]}`
	archived, err := Decode([]byte(stored))
	if got := archived.Merge(Settings{}).Encode(); err != nil || string(got) != stored {
		t.Fatalf("got %s, %v; want %s", got, err, stored)
	}
	for version, want := range map[uint64]int64{1: 4096, 8: client.DefaultRetained} {
		own, _ := new(directory.Metadata).Merge(directory.EntryOf(directory.ProjectBound{ID: id, Version: version, Bytes: client.DefaultRetained}))
		own, _ = own.Merge(NewPlan(own, &Input{Archived: archived}).Bounds...)
		if got := own.BoundOf(id).Bytes; got != want {
			t.Errorf("a cluster with version %d gets the bound %d, want %d", version, got, want)
		}
	}
}

package inventory_test

import (
	"math/rand/v2"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestTamperingHintOmitsVolumesThatTheReaderMayNotSee(t *testing.T) {
	bucket := &archivetest.Bucket{Versioned: true, Rand: rand.New(rand.NewPCG(1, 1)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	store := bucket.Locking(0)
	a := &archive.Archive{Store: store, Volume: record.VolumeID{1}}
	d := &archive.Description{Name: "db", Size: 1 << 20, Unwritten: true}
	if _, err := a.Describe(t.Context(), func(*archive.Description) *archive.Description { return d }); err != nil {
		t.Fatal(err)
	}
	if err := store.Delete(t.Context(), "descriptions/"+a.Volume.String()); err != nil {
		t.Fatal(err)
	}
	for _, visible := range []bool{true, false} {
		if hint := inventory.TamperingHint(t.Context(), store, nil, func(record.VolumeID) bool { return visible }); (hint != "") != visible {
			t.Errorf("visible is %v, and the hint is %q", visible, hint)
		}
	}
}

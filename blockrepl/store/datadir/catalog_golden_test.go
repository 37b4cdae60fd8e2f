package datadir

import (
	"flag"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

var rewrite = flag.Bool("rewrite", false, "write the golden file anew; never that of a released version")

// TestVolumeFileFormatIsStable reads a file of the first version that had such files.
func TestVolumeFileFormatIsStable(t *testing.T) {
	a, b := record.MustServerID("a"), record.MustServerID("b")
	want := Entry{
		Version: 1, Name: "vol1", UUID: record.VolumeID{1, 2, 3}, Size: 10 << 30, Servers: []record.ServerID{a, b},
		Witnesses: []record.ServerID{record.MustServerID("w")}, Async: []record.ServerID{record.MustServerID("far")},
		OnDegraded: "majority", Keep: 1 << 30, Shared: true, Image: "/dev/vg/vol1", OwnImage: true, FromSection: true, Shadows: true,
		State: EntryRemoved, Removed: time.Unix(1_797_000_000, 0).UTC(), Left: time.Hour, Change: 7,
		Members: []record.ServerID{a, b}, Unacked: []record.ServerID{b},
	}
	c := OpenCatalog("testdata", OSFiles{})
	if *rewrite {
		if err := c.Put(want); err != nil {
			t.Fatal(err)
		}
	}
	want.Sum = want.sum()
	list, damaged, err := c.Load()
	if err != nil || len(damaged) > 0 || len(list) != 1 || !reflect.DeepEqual(list[0], want) {
		t.Errorf("read %+v, damaged %v, %v\nwant %+v", list, damaged, err, want)
	}
}

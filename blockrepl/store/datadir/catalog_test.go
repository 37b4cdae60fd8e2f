package datadir

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func entry(name string, id byte) Entry {
	return Entry{Name: name, UUID: record.VolumeID{id}, Size: 1 << 20, Servers: []record.ServerID{record.MustServerID("a")}, OnDegraded: "suspend", State: EntryLiving}
}

// names returns the name and state of each entry.
func names(t *testing.T, c *Catalog) (list []string, damaged map[record.VolumeID]error) {
	t.Helper()
	entries, damaged, err := c.Load()
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		list = append(list, e.Name+" "+string(e.State))
	}
	return list, damaged
}

func TestCatalogOutlivesAPowerCutAfterEachChange(t *testing.T) {
	mem := vfs.NewCrashableMem()
	c := OpenCatalog("/data", memFiles{mem})
	if err := (memFiles{mem}).MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	removed := entry("vol1", 1)
	removed.State, removed.Left, removed.Removed = EntryRemoved, time.Hour, time.Unix(1e9, 0).UTC()
	for _, step := range []struct {
		do   func() error
		want string
	}{
		{func() error { return c.Put(entry("vol1", 1)) }, "vol1 living"},
		{func() error { return c.Put(entry("vol0", 2)) }, "vol0 living, vol1 living"},
		{func() error { return c.Put(removed) }, "vol0 living, vol1 removed"},
		{func() error { return c.Put(entry("vol1", 3)) }, "vol0 living, vol1 removed, vol1 living"},
		{func() error { return c.Drop(record.VolumeID{1}) }, "vol0 living, vol1 living"},
		{func() error { return c.Drop(record.VolumeID{1}) }, "vol0 living, vol1 living"},
	} {
		if err := step.do(); err != nil {
			t.Fatal(err)
		}
		got, damaged := names(t, OpenCatalog("/data", afterCut(mem)))
		if strings.Join(got, ", ") != step.want || len(damaged) > 0 {
			t.Errorf("a power cut leaves %v, damaged %v; want %s", got, damaged, step.want)
		}
	}
	if err := c.Put(removed); err != nil {
		t.Fatal(err)
	}
	got, err := c.read(removed.UUID)
	if got.Version, got.Sum = 0, ""; err != nil || !reflect.DeepEqual(got, removed) {
		t.Errorf("read %+v, %v; written was %+v", got, err, removed)
	}
}

func TestPartialEntryIsRemovedAfterACrash(t *testing.T) {
	files := memFiles{vfs.NewMem()}
	c := OpenCatalog("/data", files)
	if err := files.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	if err := c.Put(entry("vol1", 1)); err != nil {
		t.Fatal(err)
	}
	f, err := files.Create(c.path(record.VolumeID{2}) + atomicfile.TempSuffix)
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Tidy()
	if left, err := files.List("/data/volumes"); err != nil || len(left) != 1 || left[0] != (record.VolumeID{1}).String()+entrySuffix {
		t.Errorf("left are %v, %v", left, err)
	}
}

func TestDamagedVolumeFileAffectsNoOtherVolume(t *testing.T) {
	files := memFiles{vfs.NewMem()}
	c := OpenCatalog("/data", files)
	if got, damaged := names(t, c); len(got)+len(damaged) > 0 {
		t.Fatalf("a new data directory has %v and %v", got, damaged)
	}
	for _, e := range []Entry{entry("vol0", 1), entry("vol1", 2)} {
		if err := c.Put(e); err != nil {
			t.Fatal(err)
		}
	}
	path := c.path(record.VolumeID{2})
	whole, err := readFile(files, path)
	if err != nil {
		t.Fatal(err)
	}
	for what, text := range map[string]string{
		"another size":      strings.Replace(string(whole), "1048576", "1048577", 1),
		"half":              string(whole[:len(whole)/2]),
		"nothing":           "",
		"a later version":   strings.Replace(string(whole), `"version": 1`, `"version": 2`, 1),
		"more than allowed": strings.Repeat(" ", smallFileMax+1) + string(whole),
	} {
		if err := atomicfile.Write(files, path, []byte(text)); err != nil {
			t.Fatal(err)
		}
		got, damaged := names(t, c)
		if len(got) != 1 || got[0] != "vol0 living" || len(damaged) != 1 || !strings.Contains(damaged[record.VolumeID{2}].Error(), path) {
			t.Errorf("%s: there are %v, damaged %v", what, got, damaged)
		}
	}
	if err := atomicfile.Write(files, path, []byte(strings.Replace(string(whole), "vol1", "vol2", 1))); err != nil {
		t.Fatal(err)
	}
	if _, damaged := names(t, c); !errors.Is(damaged[record.VolumeID{2}], ErrEntry) {
		t.Errorf("another name: %v", damaged)
	}
}

// Bug: the start failed once the catalog had more files than the limit, which no creation had checked.
func TestCatalogBeyondItsLimitIsLoadedWhole(t *testing.T) {
	c := OpenCatalog("/data", memFiles{vfs.NewMem()})
	for i := range EntriesMax + 1 {
		e := entry("vol", 1)
		e.UUID[1], e.UUID[2] = byte(i>>8), byte(i)
		if err := c.Put(e); err != nil {
			t.Fatal(err)
		}
	}
	if got, damaged := names(t, c); len(got) != EntriesMax+1 || len(damaged) > 0 {
		t.Errorf("got %d entries and %d damaged ones, want %d intact ones", len(got), len(damaged), EntriesMax+1)
	}
}

func TestFileThatNoStartCouldReadIsNotWritten(t *testing.T) {
	files := memFiles{vfs.NewMem()}
	c, e := OpenCatalog("/data", files), entry("vol", 1)
	if err := errors.Join(c.Put(e), KeepFleet("/data", files, "small")); err != nil {
		t.Fatal(err)
	}
	e.Image = strings.Repeat("x", smallFileMax)
	if c.Put(e) == nil || KeepFleet("/data", files, e.Image) == nil {
		t.Error("a file that is too large was written")
	}
	var fleet string
	err := LoadFleet("/data", files, &fleet)
	if got, damaged := names(t, c); len(got) != 1 || len(damaged) > 0 || fleet != "small" || err != nil {
		t.Errorf("got %v, %v, %.10q, %v; want the earlier contents", got, damaged, fleet, err)
	}
}

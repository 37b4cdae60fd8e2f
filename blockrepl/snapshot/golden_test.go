package snapshot

import (
	"encoding/hex"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Later versions must be able to read stored snapshots. The files are never regenerated.
func TestFormatIsStable(t *testing.T) {
	marks := snapshots{Version: 1, Passed: 70, Lists: 5, List: []Snapshot{
		{Name: "before-upgrade", Seq: 12, Time: 1766234735000000000, Size: 1 << 30, After: 3},
		{Name: "nightly", Seq: 70, Time: 1766234736000000000, Size: 1 << 31, Left: 7 * 24 * time.Hour, After: 9},
	}}
	golden(t, "testdata/bookmarks-1.json", string(marks.encode()))
	var read snapshots
	if err := read.decode([]byte(golden(t, "testdata/bookmarks-1.json", ""))); err != nil || !reflect.DeepEqual(read, marks) {
		t.Errorf("read %+v, %v", read, err)
	}
	list := []content{{piece{record.Extent{Lo: 4096, Hi: 12288}, 7}, 13}, {piece{record.Extent{Lo: 0, Hi: 512}, 8}, 14}}
	golden(t, "testdata/list-1.hex", hex.EncodeToString(encodeList(5, list)))
	b, err := hex.DecodeString(golden(t, "testdata/list-1.hex", ""))
	if err != nil {
		t.Fatal(err)
	}
	if before, got, err := decodeList(b); before != 5 || err != nil || !reflect.DeepEqual(got, list) {
		t.Errorf("read a list after %d: %+v, %v", before, got, err)
	}
}

func TestFormatOfFetchedSnapshotsIsStable(t *testing.T) {
	older := Snapshot{Name: "older", Seq: 5, Time: 1766234734000000000, Size: 1 << 30}
	partial := older
	partial.After, partial.Layer, partial.Partial = 3, fetchedBase+1, true
	marks := snapshots{Version: 2, Passed: 70, Ended: []record.Seq{2},
		List:     []Snapshot{partial, {Name: "monday", Seq: 12, Time: 1766234735000000000, Size: 1 << 30, After: 3, Layer: fetchedBase + 1, Damaged: true}},
		Missing:  []Snapshot{{Name: "oldest", Seq: 4, Time: 1766234733000000000, Size: 1 << 30, Lost: true}, older},
		Layers:   []layer{{Seq: 12, Through: 60, First: fetchedBase + 1, Last: fetchedBase + 9, Compared: true}},
		Incoming: &Incoming{layer: layer{Seq: 5, Through: 12, First: fetchedBase + 10, Last: fetchedBase + 11, Base: fetchedBase + 1}, After: 3, BaseTime: 1766234735000000000, Next: 8192},
	}
	var read snapshots
	if err := read.decode([]byte(golden(t, "testdata/bookmarks-2.json", string(marks.encode())))); err != nil || !reflect.DeepEqual(read, marks) {
		t.Errorf("read %+v, %v", read, err)
	}
}

func TestFormatOfOverlapsIsStable(t *testing.T) {
	marks := snapshots{Version: 1, Passed: 70,
		List: []Snapshot{
			{Name: "measured", Seq: 12, Time: 1766234735000000000, Size: 1 << 30, After: 3, Layer: fetchedBase + 1},
			{Name: "noted", Seq: 70, Time: 1766234736000000000, Size: 1 << 30, After: 9},
		},
		Overlaps: map[record.Seq]overlap{12: {After: 3, Layer: fetchedBase + 1, Stored: 9000, Needed: 5000, Most: 6000}, 70: {}},
	}
	var read snapshots
	if err := read.decode([]byte(golden(t, "testdata/bookmarks-overlaps.json", string(marks.encode())))); err != nil || !reflect.DeepEqual(read, marks) {
		t.Errorf("read %+v, %v", read, err)
	}
}

func TestFormatOfAnUnknownListIsStable(t *testing.T) {
	marks := snapshots{Version: 1, ListUnknown: true}
	var read snapshots
	if err := read.decode([]byte(golden(t, "testdata/bookmarks-unknown.json", string(marks.encode())))); err != nil || !reflect.DeepEqual(read, marks) {
		t.Errorf("read %+v, %v", read, err)
	}
}

// golden compares got with a file, unless it is empty, and returns the file's content.
func golden(t *testing.T, path, got string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != "" && got != string(b) {
		t.Errorf("%s is written as %s", path, got)
	}
	return string(b)
}

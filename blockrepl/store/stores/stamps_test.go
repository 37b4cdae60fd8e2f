package stores

import (
	"bytes"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestOnlyAnIntactStampShowsAnOlderDisk(t *testing.T) {
	st := &Store{ID: "1", Layout: Layout{Dir: t.TempDir()}, Files: datadir.OSFiles{}}
	id := record.VolumeID{1}
	for _, stamp := range []sums.Stamp{5, 7} {
		if err := st.SaveStamp(id, stamp); err != nil || st.StampIsBelow(id, stamp) || !st.StampIsBelow(id, stamp+1) {
			t.Fatalf("stamp %d was not saved: %v", stamp, err)
		}
	}
	got, _ := os.ReadFile(st.stampPath(id))
	if want, err := os.ReadFile("testdata/stamp.v1"); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the file has %q, want %q: %v", got, want, err)
	}
	for n := range got {
		if err := os.WriteFile(st.stampPath(id), got[:n], 0o600); err != nil || st.StampIsBelow(id, 8) {
			t.Errorf("a stamp that is torn at byte %d counts: %v", n, err)
		}
	}
	if err := st.RemoveStamp(id); err != nil || st.StampIsBelow(id, 8) {
		t.Errorf("a missing stamp counts: %v", err)
	}
}

package stores

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestOlderOrLostStampShowsAnOlderDisk(t *testing.T) {
	fast := t.TempDir()
	st := &Store{ID: "1", Layout: Layout{Dir: t.TempDir(), LogDir: datadir.JournalDir(fast)}, Journal: new(journal.Journal), Files: datadir.OSFiles{}}
	id := record.VolumeID{1}
	for _, stamp := range []sums.Stamp{5, 7} {
		if err := st.SaveStamp(id, stamp, 3); err != nil || st.LacksStamp(id, stamp) || !st.LacksStamp(id, stamp+1) {
			t.Fatalf("stamp %d was not saved: %v", stamp, err)
		}
	}
	if !st.StampConfirms(id, 7, 3) || st.StampConfirms(id, 7, 2) || st.StampConfirms(id, 8, 3) {
		t.Error("the stamp must confirm only old contents that reach record 3, and only through stamp 7")
	}
	if !st.StampRefutes(id, 2) || st.StampRefutes(id, 3) || st.StampRefutes(record.VolumeID{2}, 0) {
		t.Error("the stamp must refute only its own volume's old contents, if they end before record 3")
	}
	got, _ := os.ReadFile(st.stampPath(id))
	if want, err := os.ReadFile("testdata/stamp.v1"); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the file has %q, want %q: %v", got, want, err)
	}
	for n := range got {
		if err := os.WriteFile(st.stampPath(id), got[:n], 0o600); err != nil || !st.LacksStamp(id, 8) {
			t.Errorf("a stamp that is cut at byte %d passes: %v", n, err)
		}
	}
	if err := st.RemoveStamp(id); err != nil || st.LacksStamp(id, 8) {
		t.Errorf("a stamp that the server has removed counts as lost: %v", err)
	}
	if err := errors.Join(st.SaveStamp(id, 8, 3), os.RemoveAll(st.stampsDir())); err != nil || !st.LacksStamp(id, 8) {
		t.Errorf("a lost stamp passes: %v", err)
	}
	if err := removeReceipts(st.Files, fast); err != nil || st.LacksStamp(id, 8) {
		t.Errorf("a stamp without a receipt counts as lost: %v", err)
	}
	if err := errors.Join(st.SaveStamp(id, 8, 3), os.RemoveAll(st.Dir)); err != nil || st.LacksStamp(id, 8) {
		t.Errorf("a stamp on an unmounted disk counts as lost: %v", err)
	}
}

package stores

import (
	"bytes"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestFormatsOfAStoreMatchTheirFixtures(t *testing.T) {
	const id = "0123456789ab"
	layout, err := ReadLayout(datadir.OSFiles{}, "testdata", id)
	if err != nil || layout.LogDir != "/fast/blockrepl-"+id+"/journal" || layout.SnapshotDir != "testdata/blockrepl-"+id+"/journal" {
		t.Errorf("the layout is %+v: %v", layout, err)
	}
	if err := datadir.CheckIdentity("testdata", "lab", record.MustServerID("a")); err != nil {
		t.Errorf("the identity of version 2: %v", err)
	}
	home := datadir.Home{Store: id, Vote: datadir.VoteOf(new(votedState())), Last: record.Pos{Seq: 50, Sum: 77}}
	for _, op := range []journal.MetaOp{datadir.HomeOp(&home), datadir.OwnerOp(record.Incarnation{1, 2}), datadir.TransitOp(&datadir.Transit{To: id})} {
		if want, err := os.ReadFile("testdata/" + op.Key + ".v1"); !bytes.Equal(op.Value, want) {
			t.Errorf("%s is %q, want %q: %v", op.Key, op.Value, want, err)
		}
	}
}

// An empty value names the disk itself, and so differs from a missing key.
func TestStoreFileOfAnInterruptedMoveNamesTheStaleLogs(t *testing.T) {
	f, err := readStoreFile(datadir.OSFiles{}, "testdata", "ba9876543210")
	if err != nil || f.Log != "/fast" || f.Stale == nil || *f.Stale != "" {
		t.Errorf("the file has %+v: %v", f, err)
	}
}

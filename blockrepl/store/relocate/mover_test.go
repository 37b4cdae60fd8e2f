package relocate

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestDamageThatBlocksALogMoveNamesTheWayOut(t *testing.T) {
	id := record.VolumeID{1}
	inSnapshot := &journal.CorruptError{Volume: datadir.SnapshotLogID(id), Seq: 1, Err: io.EOF}
	for _, c := range []struct {
		name string
		err  error
		end  string
	}{
		{"v~01", inSnapshot, "blockrepl volume remove v~01"},
		{"v", &journal.CorruptError{Volume: id, Seq: 1, Err: io.EOF}, "EOF"},
		{"v~01", io.EOF, "EOF"},
	} {
		if got := (&Copy{ID: id, Name: c.name}).explainDamage(c.err); !errors.Is(got, c.err) || !strings.HasSuffix(got.Error(), c.end) {
			t.Errorf("%s: got %q, want the end %q", c.name, got, c.end)
		}
	}
}

func TestBlamedSnapshotsAreBounded(t *testing.T) {
	got := BlameSnapshots(io.EOF, "v", strings.Fields("a b c d e f g h i"))
	if !errors.Is(got, io.EOF) || !strings.Contains(got.Error(), "8 of the 9") || !strings.HasSuffix(got.Error(), "v@g && blockrepl snapshot remove v@h") {
		t.Error(got)
	}
}

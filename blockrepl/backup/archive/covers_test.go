package archive_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A break is a repair that no record describes, so an older base and the records would restore the damage.
func TestBaseBeforeABreakCoversNoLaterSnapshot(t *testing.T) {
	w, _, base := backedUp(t)
	for at, want := range map[record.Seq]restore.Cover{
		base.From.Seq: restore.ByRecords,
		w.Commit:      restore.Uncovered,
		w.Commit + 1:  restore.ByRecords,
	} {
		covers, err := restore.Covers(t.Context(), w.Up[0], []archive.Snapshot{{Number: w.Commit}}, writers.Breaks{at})
		if err != nil || covers[0] != want {
			t.Errorf("with a base from %d, a break at %d and a snapshot at %d: got %v, %v, want %v", base.From.Seq, at, w.Commit, covers, err, want)
		}
	}
}

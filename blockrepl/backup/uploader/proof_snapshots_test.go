package uploader

import (
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

func TestWrongBackupOfALostSnapshotIsReportedButNotAwaited(t *testing.T) {
	for _, lost := range []bool{false, true} {
		snapshots := []Snapshot{{Snapshot: archive.Snapshot{Name: "s", Number: 5}, Lost: lost}}
		proof := &client.Proof{Differences: withLosses([]client.Difference{{Snapshot: "s", Number: 5}}, snapshots)}
		st := client.ArchiveStatus{Number: 9, Oldest: time.Unix(1, 0), Proof: proof}
		if trouble := wording.ProofTrouble(proof, "the backup"); st.HasAll(9) != lost || strings.Contains(trouble, "cannot be mended") != lost {
			t.Errorf("lost %v: HasAll is %v, and the trouble is %q", lost, st.HasAll(9), trouble)
		}
	}
}

func TestSnapshotIsComparedSoonAfterALongOutage(t *testing.T) {
	if pause := setbackPause(100, fs.ErrPermission); pause > baseRetry {
		t.Errorf("the pause after an error of the store is %v", pause)
	}
	if pause := setbackPause(100, ErrDiffers); pause < time.Hour {
		t.Errorf("the pause after repairs that do not help is %v", pause)
	}
}

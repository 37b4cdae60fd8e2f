package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// noteJudged notes current with the verdict that a server gives.
func (b *awaitedBackup) noteJudged(current *client.CurrentBackup) {
	current.Verdict = backup.Judge(current, b.verdict)
	b.note(current)
}

func TestBackupWaitWaitsForTheProofOfTheNewestBase(t *testing.T) {
	for _, unproven := range []bool{true, false} {
		var b awaitedBackup
		b.noteJudged(&client.CurrentBackup{Number: 5, Archive: &client.ArchiveStatus{Number: 5, Oldest: time.Now(), Unproven: unproven}})
		if b.over == unproven || strings.Contains(b.obstacle(), "not yet proven") != unproven {
			t.Errorf("unproven %v: the wait is over: %v, and its obstacle is %q", unproven, b.over, b.obstacle())
		}
	}
}

func TestBackupWaitWaitsForTheProofsOfSnapshots(t *testing.T) {
	var b awaitedBackup
	for _, unproven := range []string{"monday", ""} {
		b.noteJudged(&client.CurrentBackup{Number: 5, Archive: &client.ArchiveStatus{Number: 5, Oldest: time.Now(), UnprovenSnapshot: unproven}})
		if b.over != (unproven == "") || strings.Contains(b.obstacle(), "monday") == b.over {
			t.Errorf("unproven %q: the wait is over: %v, and its obstacle is %q", unproven, b.over, b.obstacle())
		}
	}
}

func TestBackupWaitEndsIfBasesComeFasterThanProofs(t *testing.T) {
	for _, earlier := range []uint64{3, 5, 50} { // 50 is a number of a history that the volume has abandoned
		var b awaitedBackup
		for i, poll := range []struct{ archived, proven uint64 }{{5, earlier}, {60, earlier}, {70, 60}} {
			b.noteJudged(&client.CurrentBackup{Number: poll.archived, Archive: &client.ArchiveStatus{
				Number: poll.archived, Oldest: time.Now(), Unproven: true, Proof: &client.Proof{Number: poll.proven}}})
			if b.over != (i == 2) {
				t.Errorf("after a proof at %d and the poll %+v, the wait is over: %v", earlier, poll, b.over)
			}
		}
	}
}

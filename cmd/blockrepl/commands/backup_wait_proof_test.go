package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestBackupWaitWaitsForTheProofOfTheNewestBase(t *testing.T) {
	for _, unproven := range []bool{true, false} {
		var b awaitedBackup
		b.note(&client.CurrentBackup{Number: 5, Archive: &client.ArchiveStatus{Number: 5, Oldest: time.Now(), Unproven: unproven}})
		if b.over == unproven || strings.Contains(b.obstacle(), "not yet proven") != unproven {
			t.Errorf("unproven %v: the wait is over: %v, and its obstacle is %q", unproven, b.over, b.obstacle())
		}
	}
}

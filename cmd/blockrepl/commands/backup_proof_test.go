package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestBackupStatusFailsForAnOpenDifferenceOrAnOverdueProof(t *testing.T) {
	now := time.Now()
	for want, c := range map[string]struct {
		proof client.Proof
		fine  bool
	}{
		"last proven equal":  {client.Proof{Time: now}, true},
		"! not yet proven":   {client.Proof{Overdue: true}, false},
		"from number 5 on":   {client.Proof{Differences: []client.Difference{{First: 5}}}, false},
		"from snapshot s":    {client.Proof{Differences: []client.Difference{{Snapshot: "s"}}}, false},
		"from number 5 to 8": {client.Proof{Differences: []client.Difference{{First: 5, RightFrom: 9, Mended: now}}}, true},
	} {
		got := strings.Join(proofLines("the backup", &c.proof), "\n")
		if fine := isArchived(&client.ArchiveStatus{Proof: &c.proof}); fine != c.fine || !strings.Contains(got, want) {
			t.Errorf("got %q and %v, want %q and %v", got, fine, want, c.fine)
		}
	}
}

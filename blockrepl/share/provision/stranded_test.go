package provision

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestRestoredCopyDoesNotBlockTheShareOfItsOriginal(t *testing.T) {
	original, restored := record.VolumeID{1}, record.VolumeID{2}
	d := &sharemeta.ShareDefinition{ShareSpec: client.ShareSpec{Kind: client.ShareISCSI}, Target: "iqn.2026-01.com.example:vm1"}
	dormant := []client.Share{{VolumeID: restored.String(), ShareSpec: d.ShareSpec, Target: d.Target}}
	served := &writers.ClientMap{Entries: make([]writers.Entry, 1)}
	served.Entries[0].Identity = election.ClientName("a")
	for id, want := range map[record.VolumeID]bool{original: false, restored: true} {
		if got := resumesDormantSessions(dormant, id, d, served); got != want {
			t.Errorf("volume %v: got %t, want %t", id, got, want)
		}
	}
}

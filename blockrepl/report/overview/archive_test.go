package overview

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestOnlyAStandbyOfAUsedVolumeIsSilentAboutTheArchive(t *testing.T) {
	if ofSender(&client.ArchiveStatus{Sends: true}) == nil || ofSender(&client.ArchiveStatus{Unused: true}) == nil {
		t.Error("the report of a sender, or that on an unused volume, is dropped")
	}
	if ofSender(&client.ArchiveStatus{}) != nil {
		t.Error("a standby's report is kept")
	}
}

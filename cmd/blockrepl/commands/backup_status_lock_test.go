package commands

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestSharingCloneShowsNoLockThatOmitsItsOrigin(t *testing.T) {
	for name, c := range map[string]struct {
		shares, shown bool
		problem       string
	}{
		"the sender shares too":    {shares: true, shown: true},
		"the sender runs 0.5.0":    {},
		"the sender has a problem": {problem: "refused", shown: true},
	} {
		b := volumeBackup{ArchiveStatus: client.ArchiveStatus{SharesOrigin: true}}
		b.adoptUpkeep(&client.ArchiveStatus{Sends: true, SharesOrigin: c.shares, Lock: &client.ArchiveLock{Problem: c.problem}})
		if (b.Lock != nil) != c.shown {
			t.Errorf("%s: got the lock %+v", name, b.Lock)
		}
	}
}

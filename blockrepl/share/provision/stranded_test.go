package provision

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a client that was suspended before the stop counted as gone, and continued after a rollback.
func TestChangeOfAStoppedShareCountsWithoutKnownClients(t *testing.T) {
	before := writers.Entry{Identity: "mkfs", Gen: 1}
	gateway := writers.Entry{Identity: election.ClientName("a"), Gen: 2}
	after := writers.Entry{Identity: "fsck", Gen: 3}
	for _, row := range []struct {
		name             string
		writers          []writers.Entry
		stopped, differs bool
	}{
		{name: "changed during the stop", writers: []writers.Entry{gateway, after}, stopped: true, differs: true},
		{name: "unchanged", writers: []writers.Entry{before, gateway}, stopped: true},
		{name: "never served", writers: []writers.Entry{before}, stopped: true},
		{name: "a new share", writers: []writers.Entry{gateway, after}},
	} {
		var d sharemeta.ShareDefinition
		d.Stopped = row.stopped
		why, _ := whyDataDiffers(nil, record.VolumeID{1}, &d, &writers.ClientMap{Entries: row.writers})
		if (why != "") != row.differs {
			t.Errorf("%s: got %q, want a difference: %t", row.name, why, row.differs)
		}
	}
}

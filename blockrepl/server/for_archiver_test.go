package server

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive/archivetest"
)

// awaitArchive waits until the archive has a base and all committed records.
func (c *cluster) awaitArchive(i int) *client.ArchiveStatus {
	c.t.Helper()
	var st *client.ArchiveStatus
	c.await(i, "in the archive", func(v VolumeStatus) bool {
		st = c.vol(i).Archived()
		return st != nil && st.Number == v.Committed && st.Bases > 0 && st.Failure == ""
	})
	return st
}

// Restored data is archived once, in the first base, and not also as records.
func TestVolumeIsArchivedWhenItIsFilled(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	inBubble(t, 1, func(o *Options) { o.Archive = &archiver.Options{Store: store} }, func(t *testing.T, c *cluster) {
		c.start(0)
		c.vol(0).initializing.Store(true)
		c.connect(0, "db1").write(0, []byte("1"))
		time.Sleep(time.Minute) // virtual time
		if st := c.vol(0).Archived(); st.Number != 0 {
			t.Errorf("while it is filled: %+v", st)
		}
		c.vol(0).initializing.Store(false)
		c.awaitArchive(0)
	})
}

package uploader_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// Every server reports lag immediately and for as long as it lasts, however the store fails.
func TestArchiveNeverCallsMissingRecordsRestorable(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	with := func(o *server.Options) {
		o.Archive = &uploader.Options{Store: store, Every: 2 * time.Second, Bases: time.Hour}
	}
	servertest.InBubble(t, 2, with, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 8 << 20
		store.Away.Store(true)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		cl := c.Connect(0, "db1")
		defer cl.Close()
		lacks := func(when string, ok func(*client.ArchiveStatus) bool) {
			t.Helper()
			for i := range 2 {
				if st := c.Vol(i).Archived(); st.Unused || st.LagRecords == 0 || !ok(st) {
					t.Errorf("%s, by server %d: %+v", when, i, st)
				}
			}
		}
		cl.Write(0, make([]byte, 4096))
		lacks("right after the first write", func(st *client.ArchiveStatus) bool { return st.Unseen })
		time.Sleep(6 * time.Minute)
		lacks("the store was never there", func(st *client.ArchiveStatus) bool {
			return st.Unseen && st.LagSeconds > 300 && st.BaselessSeconds > 300
		})

		store.Full.Store(true)
		store.Away.Store(false)
		cl.Write(0, []byte{511: 1}) // zeroes would need no chunk
		time.Sleep(6 * time.Minute)
		if st := c.Vol(1).Archived(); st.LagRecords != 0 || st.Bases != 0 || st.BaselessSeconds < 600 { // either server may be the one that tries
			t.Errorf("the store takes no base: %+v", st)
		}
		store.Full.Store(false)
		time.Sleep(3 * time.Minute) // a server sees the other's base at its next audit, and audits back off
		for i := range 2 {
			if st := c.AwaitArchive(i); st.BaselessSeconds != 0 || st.LagRecords != 0 {
				t.Errorf("the archive is whole, by server %d: %+v", i, st)
			}
		}

		store.Hung.Store(true)
		cl.Write(4096, make([]byte, 4096))
		lacks("right after a write", func(st *client.ArchiveStatus) bool { return st.LagSeconds < 1 })
		time.Sleep(6 * time.Minute)
		lacks("the store hangs", func(st *client.ArchiveStatus) bool { return st.LagSeconds > 300 })
		store.Hung.Store(false)
	})
}

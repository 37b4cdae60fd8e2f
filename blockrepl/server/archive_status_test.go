package server

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
)

// Every server reports lag immediately and for as long as it lasts, however the store fails.
func TestArchiveNeverClaimsMissingRecords(t *testing.T) {
	store := newRemoteStore(t)
	with := func(o *Options) {
		o.Archive = &archiver.Options{Store: store, Every: 2 * time.Second, Bases: time.Hour}
	}
	inBubble(t, 2, with, func(t *testing.T, c *cluster) {
		c.volume.Size = 8 << 20
		store.away.Store(true)
		c.start(0, 1)
		c.awaitHealthy(0, 1)
		cl := c.connect(0, "db1")
		defer cl.Close()
		lacks := func(when string, ok func(*client.ArchiveStatus) bool) {
			t.Helper()
			for i := range 2 {
				if st := c.vol(i).Archived(); st.Unused || st.LagRecords == 0 || !ok(st) {
					t.Errorf("%s, by server %d: %+v", when, i, st)
				}
			}
		}
		cl.write(0, make([]byte, 4096))
		lacks("right after the first write", func(st *client.ArchiveStatus) bool { return st.Unseen })
		time.Sleep(6 * time.Minute)
		lacks("the store was never there", func(st *client.ArchiveStatus) bool {
			return st.Unseen && st.LagSeconds > 300 && st.BaselessSeconds > 300
		})

		store.full.Store(true)
		store.away.Store(false)
		cl.write(0, []byte{511: 1}) // zeroes would need no chunk
		time.Sleep(6 * time.Minute)
		if st := c.vol(1).Archived(); st.LagRecords != 0 || st.Bases != 0 || st.BaselessSeconds < 600 { // either server may be the one that tries
			t.Errorf("the store takes no base: %+v", st)
		}
		store.full.Store(false)
		for i := range 2 {
			if st := c.awaitArchive(i); st.BaselessSeconds != 0 || st.LagRecords != 0 {
				t.Errorf("the archive is whole, by server %d: %+v", i, st)
			}
		}

		store.hung.Store(true)
		cl.write(4096, make([]byte, 4096))
		lacks("right after a write", func(st *client.ArchiveStatus) bool { return st.LagSeconds < 1 })
		time.Sleep(6 * time.Minute)
		lacks("the store hangs", func(st *client.ArchiveStatus) bool { return st.LagSeconds > 300 })
		store.hung.Store(false)
	})
}

package pointintime_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestStatusAdvisesARestoreOfALostSnapshot(t *testing.T) {
	withFreeSpace(t, func(t *testing.T, c *servertest.Cluster, _ *atomic.Int64) {
		bucket := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
		for i, s := range c.Servers {
			s.Uploader().Use(&uploader.Options{Store: bucket.At(i), Every: time.Second})
		}
		c.Connect(0, "db1").Write(0, []byte("data"))
		c.Await(0, "archived", func(s client.VolumeStatus) bool { return s.Archive != nil && s.Archive.Bases > 0 })
		c.Snapshot(0, "monday")
		time.Sleep(time.Second) // virtual time
		lost := c.Vol(0).SnapshotStore.Snapshots()
		for i := range c.Servers {
			c.Vol(i).SnapshotStore.Drop("the test destroys it")
		}
		for i := range c.Servers {
			store := c.Vol(i).SnapshotStore
			c.Must(store.Adopt(lost, nil, store.Inventory().Edits))
		}
		c.Await(0, "advising a restore", func(s client.VolumeStatus) bool {
			return strings.Contains(s.Next, "blockrepl backup restore NEW --source vol0 --at monday; ") && s.Archive.HasAll(s.Committed)
		})
		a := &archive.Archive{Store: bucket.At(0), Volume: c.Vol(0).UUID()}
		if found, err := restore.Verify(t.Context(), a, true, func(int, int) {}); err != nil || found.Snapshots != 1 {
			t.Errorf("verify: %+v, %v; want the snapshot", found, err)
		}
	})
}

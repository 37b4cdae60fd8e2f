package uploader_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// cloneTwin writes to vol0, and returns the archived clone twin, whose state needs a base and a record.
func cloneTwin(t *testing.T, c *servertest.Cluster, store objstore.Store) *inventory.Entry {
	c.Start(0)
	return cloneRunning(t, c, store)
}

// cloneRunning is cloneTwin for a cluster that has been started.
func cloneRunning(t *testing.T, c *servertest.Cluster, store objstore.Store) *inventory.Entry {
	conn := c.Connect(0, "db")
	defer conn.Close()
	conn.Write(0, []byte("base"))
	entryOf(t, store, "vol0")
	conn.Write(0, []byte("record"))
	c.Must(c.Operator(0).Snapshot(t.Context(), "vol0", client.SnapshotRequest{Name: "monday"}))
	c.Must(c.Operator(0).Clone(t.Context(), "vol0", client.CloneRequest{At: "monday", To: "twin"}, func(client.WorkStatus) {}))
	return entryOf(t, store, "twin")
}

func TestCloneIsCheckedWhenItsOriginFindsALoss(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 1, slowly(uploader.Options{Store: store}), func(t *testing.T, c *servertest.Cluster) {
		e := cloneTwin(t, c, store)
		if !e.OnlyShares() {
			t.Fatalf("got %+v, want that the clone shares", e)
		}
		time.Sleep(6 * time.Minute) // virtual time, until after the clone's second check
		c.Must(c.Operator(0).Snapshot(t.Context(), "vol0", client.SnapshotRequest{Name: "monday", Remove: true}))
		conn := c.Connect(0, "db")
		defer conn.Close()
		conn.Write(0, []byte("tuesday"))
		dir := "volumes/" + e.SameAs.Origin.Volume.String() + "/chunks"
		c.Must(nil, store.List(t.Context(), dir, "", func(o objstore.Object) error { return store.Delete(t.Context(), dir+"/"+o.Name) }))
		time.Sleep(time.Hour) // virtual time, for the origin's audit
		if _, err := restore.PlanNewest(t.Context(), &archive.Archive{Store: store, Volume: e.Volume}); err != nil {
			t.Errorf("the clone has no backup of its own: %v", err)
		}
	})
}

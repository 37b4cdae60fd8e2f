package uploader_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// oldHeartbeats is a store whose heartbeats lack the field that release 0.5.0 does not write.
type oldHeartbeats struct{ objstore.Store }

func (s oldHeartbeats) Put(ctx context.Context, name string, b []byte, once bool) error {
	if strings.HasPrefix(name, "heartbeats/") {
		b = []byte(strings.Replace(string(b[:len(b)-sha256.Size]), "always_new", "some_other", 1))
		sum := sha256.Sum256(b)
		b = slices.Concat(b, sum[:])
	}
	return s.Store.Put(ctx, name, b, once)
}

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
	c.Must(c.Operator(0).Bookmark(t.Context(), "vol0", client.BookmarkRequest{Name: "monday"}))
	c.Must(c.Operator(0).Clone(t.Context(), "vol0", client.CloneRequest{At: "monday", To: "twin"}, func(client.WorkStatus) {}))
	return entryOf(t, store, "twin")
}

func TestCloneSharesOnlyOnRequestInAnArchiveOfAnOldRelease(t *testing.T) {
	for shares, setting := range map[bool]*bool{false: nil, true: new(false)} {
		store := oldHeartbeats{archivetest.NewRemoteStore(t)}
		servertest.InBubble(t, 1, slowly(uploader.Options{Store: store, CopyClones: setting}), func(t *testing.T, c *servertest.Cluster) {
			if e := cloneTwin(t, c, store); e.SameAs.Lasts() != shares || (e.Manifest == nil) != shares {
				t.Errorf("got %+v; want that the clone shares: %v", e, shares)
			}
		})
	}
}

func TestWrittenOrRemovedClonePinsItsStateForAPrunerElsewhere(t *testing.T) {
	for _, removed := range []bool{false, true} {
		store := archivetest.NewRemoteStore(t)
		o := uploader.Options{Store: store, Keep: retention.Keep{Age: 720 * time.Hour, Elsewhere: true}}
		servertest.InBubble(t, 1, slowly(o), func(t *testing.T, c *servertest.Cluster) {
			e := cloneTwin(t, c, store)
			if !e.OnlyShares() {
				t.Fatalf("got %+v, want that the clone shares", e)
			}
			if removed {
				c.Must(c.Operator(0).Remove(t.Context(), "twin", client.RemoveRequest{Force: true}))
			} else {
				conn := c.ConnectTo(0, "twin")
				defer conn.Close()
				conn.Write(0, []byte("tuesday"))
			}
			time.Sleep(2 * time.Minute) // virtual time, for the next description
			same := e.SameAs
			pin := fmt.Sprintf("volumes/%s/pins/%016x-%016x.listed", same.Origin.Volume, uint64(same.Origin.Number), same.Origin.Taken)
			if _, err := store.Get(t.Context(), pin, 1024); err != nil {
				t.Errorf("the clone is removed: %v; its pin: %v", removed, err)
			}
		})
	}
}

func TestCloneIsCheckedWhenItsOriginFindsALoss(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 1, slowly(uploader.Options{Store: store}), func(t *testing.T, c *servertest.Cluster) {
		e := cloneTwin(t, c, store)
		if !e.OnlyShares() {
			t.Fatalf("got %+v, want that the clone shares", e)
		}
		time.Sleep(6 * time.Minute) // virtual time, until after the clone's second check
		c.Must(c.Operator(0).Bookmark(t.Context(), "vol0", client.BookmarkRequest{Name: "monday", Remove: true}))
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

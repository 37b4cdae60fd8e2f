package server

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// The table of a new machine has a name that another volume has by now. It served that one's data by it.
func TestStaleConfigDoesNotServeVolumeUnderReusedName(t *testing.T) {
	for _, again := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newDiskCluster(t, 3, nil)
			c.volume.OnDegraded = roster.Majority
			c.start(0, 1, 2)
			c.awaitHealthy(0, 1, 2)
			conn := c.connect(0, "x")
			conn.write(0, []byte("first"))
			conn.Close()
			if _, err := c.servers[0].RenameVolume(t.Context(), "vol0", "db"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(15 * time.Minute)
			if again {
				if err := c.create(0, "vol0", client.CreateRequest{SizeBytes: testSize}); err != nil {
					t.Fatal(err)
				}
				c.connect(0, "x").write(0, []byte("later"))
			}
			c.kill(2)
			if err := os.RemoveAll(c.options(2).DataDir); err != nil {
				t.Fatal(err)
			}
			c.start(2)
			for i := range 600 {
				time.Sleep(100 * time.Millisecond)
				v := c.servers[2].Volume("vol0")
				if v == nil || v.Name() != "vol0" {
					continue
				}
				if st := statusOf(v); st.State == StateHealthy && st.UUID != statusOf(c.has(0, "vol0")).UUID || st.State == StateHealthy && !again {
					t.Fatalf("again %v: after %d ms c has vol0 %s, which is another volume", again, 100*i, st.UUID)
				}
			}
			c.connectTo(2, "db").wantRead(0, []byte("first"))
			if again {
				c.connectTo(2, "vol0").wantRead(0, []byte("later"))
			}
		})
	}
}

// c was away while the volume was removed, and the others' tables made another one of its name.
func TestReusedNameInConfigDoesNotReviveRemovedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.volume.OnDegraded = roster.Majority
		c.start(0, 1, 2)
		c.awaitHealthy(0, 1, 2)
		c.connect(0, "x").write(0, []byte("first"))
		first := c.status(0).UUID
		c.kill(2)
		if _, err := c.servers[0].lifecycle.Remove(t.Context(), "vol0", true); err != nil {
			t.Fatal(err)
		}
		for i := range 2 {
			c.servers[i].UseTables(t.Context(), nil, nil)
			if added, problems := c.servers[i].UseTables(t.Context(), []volume.Options{c.volume}, nil); len(added) != 1 {
				t.Fatal(added, problems)
			}
		}
		c.start(2)
		for i := range 600 {
			time.Sleep(100 * time.Millisecond)
			for j := range 2 {
				if st := c.status(j); st.UUID == first {
					t.Fatalf("after %d ms server %d has the removed volume again", 100*i, j)
				}
			}
		}
		for i := range 3 {
			if v := c.servers[i].Volume("vol0"); v != nil {
				st := statusOf(v)
				t.Logf("%d: %s %s: %s; next %s", i, st.UUID, st.State, st.Reason, st.Next)
			}
		}
	})
}

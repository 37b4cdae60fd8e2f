package server_test

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// The table of a new machine has a name that another volume has by now. It served that one's data by it.
func TestStaleConfigDoesNotServeVolumeUnderReusedName(t *testing.T) {
	for _, again := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newDiskCluster(t, 3, nil)
			c.Volume.OnDegraded = roster.Majority
			c.Start(0, 1, 2)
			c.AwaitHealthy(0, 1, 2)
			conn := c.Connect(0, "x")
			conn.Write(0, []byte("first"))
			conn.Close()
			if _, err := c.Servers[0].RenameVolume(t.Context(), "vol0", "db"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(15 * time.Minute)
			if again {
				if err := c.create(0, "vol0", client.CreateRequest{SizeBytes: servertest.VolumeSize}); err != nil {
					t.Fatal(err)
				}
				c.Connect(0, "x").Write(0, []byte("later"))
			}
			c.Kill(2)
			if err := os.RemoveAll(c.Options(2).DataDir); err != nil {
				t.Fatal(err)
			}
			c.Start(2)
			for i := range 600 {
				time.Sleep(100 * time.Millisecond)
				v := c.Servers[2].Volume("vol0")
				if v == nil || v.Name() != "vol0" {
					continue
				}
				if st := servertest.StatusOf(v); st.State == StateHealthy && st.UUID != servertest.StatusOf(c.has(0, "vol0")).UUID || st.State == StateHealthy && !again {
					t.Fatalf("again %v: after %d ms c has vol0 %s, which is another volume", again, 100*i, st.UUID)
				}
			}
			c.ConnectTo(2, "db").WantRead(0, []byte("first"))
			if again {
				c.ConnectTo(2, "vol0").WantRead(0, []byte("later"))
			}
		})
	}
}

// c was away while the volume was removed, and the others have had their tables taken out and put back.
func TestSectionThatWasAwayDoesNotReviveARemovedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.Volume.OnDegraded = roster.Majority
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Kill(2)
		if _, err := c.Servers[0].Lifecycle().Remove(t.Context(), "vol0", lifecycle.Forced); err != nil {
			t.Fatal(err)
		}
		for i := range 2 {
			c.Servers[i].UseSections(t.Context(), nil, nil)
			if added, problems := c.Servers[i].UseSections(t.Context(), []volume.Options{c.Volume}, nil); len(added) > 0 || len(problems) != 1 {
				t.Fatal(added, problems)
			}
		}
		c.Start(2)
		time.Sleep(time.Minute)
		for _, s := range c.Servers {
			if s.Volume("vol0") != nil {
				t.Errorf("server %s has a vol0", s.ID())
			}
		}
	})
}

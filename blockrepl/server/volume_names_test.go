package server_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// A volume that was given another name in the configuration was gone, and a new one of that
// name came into being: empty, and healthy.
func TestRenamedVolumeIsNotCreatedAgain(t *testing.T) {
	c := newCluster(t, 2, nil)
	c.Start(0, 1)
	cl := c.Connect(0, "client")
	cl.Write(0, []byte("precious"))
	c.AwaitHealthy(0, 1)
	rename := func(name string) {
		c.Stop(0, false)
		c.Stop(1, false)
		c.Volume.Name = name
		c.Start(0, 1)
	}
	rename("vol9")
	for i := range 2 {
		c.awaitOf(c.Servers[i].Volume("vol9"), "the reason, and the way to a new one", func(s VolumeStatus) bool {
			if s.State == StateHealthy {
				t.Fatal("vol9 came into being")
			}
			return strings.Contains(s.Reason, `name it "vol0" again`) && strings.Contains(s.Next, "blockrepl volume init vol9")
		})
	}
	rename("vol0")
	c.AwaitHealthy(0, 1)
	c.Connect(0, "client").WantRead(0, []byte("precious"))
	rename("vol9") // and it is meant
	if _, err := populate.Init(t.Context(), c.Servers[0], c.Servers[0].Volume("vol9"), client.InitRequest{Content: client.InitZero}); err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		c.awaitOf(c.Servers[i].Volume("vol9"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
	}
}

// The table still names the volume as before: nobody has corrected it yet.
func TestVolumeIsRenamedUnderItsClients(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	conn := c.ConnectTo(1, "vol0")
	conn.Write(0, []byte("1"))
	old, err := c.Servers[2].RenameVolume(t.Context(), "vol0", "vol9")
	if err != nil || !slices.Equal(old, []string{"vol0"}) {
		t.Fatal(old, err)
	}
	conn.Write(1, []byte("2"))
	for round := range 2 {
		for i := range 3 {
			v := c.Servers[i].Volume("vol9")
			if v == nil || c.Servers[i].Volume("vol0") != v || len(c.Servers[i].Volumes()) != 1 {
				t.Fatalf("round %d: server %d has %v", round, i, c.Servers[i].Volumes())
			}
			c.awaitOf(v, "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy && s.Name == "vol9" })
			c.ConnectTo(i, "vol0").WantRead(0, []byte("12"))
		}
		if round == 0 {
			c.Kill(0)
			c.Kill(1)
			c.Kill(2)
			c.Start(0, 1, 2)
		}
	}
	if err := c.create(0, "vol0", client.CreateRequest{SizeBytes: 1 << 20}); err == nil || !strings.Contains(err.Error(), "old name of vol9") {
		t.Errorf("the name of clients that were cut off was given away: %v", err)
	}
}

// All tables have the new name. The new machine's makes a volume that the others know by the old one.
func TestServerWithAnEmptyDataDirectoryGetsARenamedVolumeBack(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.Volume.OnDegraded = roster.Majority
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	if _, err := c.Servers[0].RenameVolume(t.Context(), "vol0", "vol9"); err != nil {
		t.Fatal(err)
	}
	c.ConnectTo(0, "vol9").Write(0, []byte("1"))
	c.Kill(2)
	if err := os.RemoveAll(c.Options(2).DataDir); err != nil {
		t.Fatal(err)
	}
	c.Volume.Name = "vol9"
	c.Start(2)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(servertest.Timeout); ; <-tick.C {
		if v := c.Servers[2].Volume("vol9"); v != nil {
			if st := servertest.StatusOf(v); st.State == StateHealthy && len(st.InSync) == 3 {
				return
			}
		}
		if time.Now().After(deadline) {
			t.Fatal("it is never in sync")
		}
	}
}

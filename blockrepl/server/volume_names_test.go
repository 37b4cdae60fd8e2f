package server

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// A volume that was given another name in the configuration was gone, and a new one of that
// name came into being: empty, and healthy.
func TestRenamedVolumeIsNotCreatedAgain(t *testing.T) {
	c := newCluster(t, 2, nil)
	c.start(0, 1)
	cl := c.connect(0, "client")
	cl.write(0, []byte("precious"))
	c.awaitHealthy(0, 1)
	rename := func(name string) {
		c.stop(0, false)
		c.stop(1, false)
		c.volume.Name = name
		c.start(0, 1)
	}
	rename("vol9")
	for i := range 2 {
		c.awaitOf(c.servers[i].Volume("vol9"), "the reason, and the way to a new one", func(s VolumeStatus) bool {
			if s.State == StateHealthy {
				t.Fatal("vol9 came into being")
			}
			return strings.Contains(s.Reason, `name it "vol0" again`) && strings.Contains(s.Next, "blockrepl volume init vol9")
		})
	}
	rename("vol0")
	c.awaitHealthy(0, 1)
	c.connect(0, "client").wantRead(0, []byte("precious"))
	rename("vol9") // and it is meant
	if _, err := Init(t.Context(), c.servers[0].Volume("vol9"), client.InitRequest{Content: client.InitZero}); err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		c.awaitOf(c.servers[i].Volume("vol9"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
	}
}

// The table still names the volume as before: nobody has corrected it yet.
func TestVolumeIsRenamedUnderItsClients(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.start(0, 1, 2)
	c.awaitHealthy(0, 1, 2)
	conn := c.connectTo(1, "vol0")
	conn.write(0, []byte("1"))
	old, err := c.servers[2].RenameVolume(t.Context(), "vol0", "vol9")
	if err != nil || !slices.Equal(old, []string{"vol0"}) {
		t.Fatal(old, err)
	}
	conn.write(1, []byte("2"))
	for round := range 2 {
		for i := range 3 {
			v := c.servers[i].Volume("vol9")
			if v == nil || c.servers[i].Volume("vol0") != v || len(c.servers[i].Volumes()) != 1 {
				t.Fatalf("round %d: server %d has %v", round, i, c.servers[i].Volumes())
			}
			c.awaitOf(v, "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy && s.Name == "vol9" })
			c.connectTo(i, "vol0").wantRead(0, []byte("12"))
		}
		if round == 0 {
			c.kill(0)
			c.kill(1)
			c.kill(2)
			c.start(0, 1, 2)
		}
	}
	if err := c.create(0, "vol0", client.CreateRequest{SizeBytes: 1 << 20}); err == nil || !strings.Contains(err.Error(), "old name of vol9") {
		t.Errorf("the name of clients that were cut off was given away: %v", err)
	}
}

// All tables have the new name. The new machine's makes a volume that the others know by the old one.
func TestServerWithAnEmptyDataDirectoryGetsARenamedVolumeBack(t *testing.T) {
	c := newCluster(t, 3, nil)
	c.volume.OnDegraded = roster.Majority
	c.start(0, 1, 2)
	c.awaitHealthy(0, 1, 2)
	if _, err := c.servers[0].RenameVolume(t.Context(), "vol0", "vol9"); err != nil {
		t.Fatal(err)
	}
	c.connectTo(0, "vol9").write(0, []byte("1"))
	c.kill(2)
	if err := os.RemoveAll(c.options(2).DataDir); err != nil {
		t.Fatal(err)
	}
	c.volume.Name = "vol9"
	c.start(2)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(testTimeout); ; <-tick.C {
		if v := c.servers[2].Volume("vol9"); v != nil {
			if st := statusOf(v); st.State == StateHealthy && len(st.InSync) == 3 {
				return
			}
		}
		if time.Now().After(deadline) {
			t.Fatal("it is never in sync")
		}
	}
}

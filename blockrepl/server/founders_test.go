package server_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withOneDown calls f with three servers that have met, of which c has died.
func withOneDown(t *testing.T, f func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, func(o *Options) { o.Volumes = nil })
		c.Start(0, 1, 2)
		time.Sleep(time.Second)
		c.Kill(2)
		time.Sleep(time.Second)
		f(t, c)
	})
}

// found creates vol1 at server a, and writes to it.
func (c *cluster) found(o volume.Options) volume.Options {
	c.T.Helper()
	o.Name, o.Size = "vol1", 1<<20
	o, err := c.Servers[0].CreateVolume(c.T.Context(), o, false)
	if err != nil {
		c.T.Fatal(err)
	}
	conn := c.ConnectTo(0, "vol1")
	conn.Write(0, []byte("kept"))
	conn.Close()
	return o
}

func TestAbsentMemberCatchesUpWithANewVolume(t *testing.T) {
	for name, q := range map[string]struct {
		servers, witnesses string
		o                  volume.Options
	}{
		"placed":           {},
		"two copies":       {o: volume.Options{Copies: 2}},
		"named first":      {servers: "c a b"},
		"beside a witness": {servers: "a c", witnesses: "b"},
		"suspend":          {o: volume.Options{OnDegraded: roster.Suspend}},
		"continue":         {o: volume.Options{OnDegraded: roster.Continue}},
	} {
		t.Run(name, func(t *testing.T) {
			withOneDown(t, func(t *testing.T, c *cluster) {
				if err := q.o.SetServers(strings.Fields(q.servers), strings.Fields(q.witnesses), nil); err != nil {
					t.Fatal(err)
				}
				o := c.found(q.o)
				if got := roster.Names(roster.IDs(o.Absent)); got != "c" {
					t.Errorf("absent are %q, want c", got)
				}
				c.awaitOf(c.has(0, "vol1"), "degraded", func(s VolumeStatus) bool { return s.State == StateDegraded })
				c.Start(2)
				c.awaitOf(c.has(0, "vol1"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
				if slices.Contains(o.Servers, record.MustServerID("c")) {
					c.ConnectTo(2, "vol1").WantRead(0, []byte("kept"))
				}
			})
		})
	}
}

// The survivor has restarted, and so knows of no commit.
func TestAbsentMemberStandsInForADeadCreator(t *testing.T) {
	withOneDown(t, func(t *testing.T, c *cluster) {
		o := c.found(volume.Options{})
		survivor := int(o.Servers[1].String()[0] - 'a')
		c.Kill(0)
		c.Kill(1)
		c.Start(survivor, 2)
		c.awaitOf(c.has(2, "vol1"), "in sync", func(s VolumeStatus) bool { return slices.Contains(s.InSync, "c") })
		c.ConnectTo(2, "vol1").WantRead(0, []byte("kept"))
	})
}

// Server c returns just too late to be a founder, so the founders greet it before the volume exists.
func TestMemberThatReturnsDuringTheCreationStandsInForADeadCreator(t *testing.T) {
	for _, policy := range []roster.OnDegraded{roster.Majority, roster.Suspend} {
		withOneDown(t, func(t *testing.T, c *cluster) {
			c.Start(2)
			time.Sleep(3 * time.Second)
			c.found(volume.Options{OnDegraded: policy, Servers: []record.ServerID{record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c")}, Absent: []roster.Server{{ID: record.MustServerID("c")}}})
			c.Kill(0)
			c.has(2, "vol1")
			c.awaitOf(c.has(1, "vol1"), "two votes", func(s VolumeStatus) bool { return s.Votes.Answer == 2 })
			if policy == roster.Suspend {
				if _, err := c.has(1, "vol1").Command(t.Context(), func(id uint64) replica.Event { return replica.Promote{ID: id} }); err != nil {
					t.Fatal(err)
				}
			}
			c.ConnectTo(2, "vol1").WantRead(0, []byte("kept"))
		})
	}
}

// Under suspend nobody takes over, so the member stays blank until the operator acts.
func TestAbsentMemberKeepsItsVoteWhileNobodyLeads(t *testing.T) {
	withOneDown(t, func(t *testing.T, c *cluster) {
		c.found(volume.Options{OnDegraded: roster.Suspend, Servers: []record.ServerID{record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c")}})
		c.Kill(0)
		c.Start(2)
		time.Sleep(2 * lifecycle.BirthTimeout)
		if _, err := c.has(1, "vol1").Command(t.Context(), func(id uint64) replica.Event { return replica.Promote{ID: id} }); err != nil {
			t.Fatal(err)
		}
		c.ConnectTo(1, "vol1").WantRead(0, []byte("kept"))
	})
}

func TestAbsentMemberKeepsAFileAtTheImagesPath(t *testing.T) {
	withOneDown(t, func(t *testing.T, c *cluster) {
		path, theirs := datadir.ImageFile(c.Options(2).DataDir, "vol1"), strings.Repeat("mine", 1<<18)
		if err := os.WriteFile(path, []byte(theirs), 0o600); err != nil {
			t.Fatal(err)
		}
		c.found(volume.Options{})
		c.Start(2)
		c.awaitOf(c.has(0, "vol1"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
		if got, err := os.ReadFile(path); err != nil || string(got) != theirs {
			t.Errorf("the file was changed: %v", err)
		}
	})
}

// Both founders lose their disks. They must wait for c, which has the data, and not create the volume again.
func TestInitialMembersWithoutTheirDisksCreateNothing(t *testing.T) {
	withOneDown(t, func(t *testing.T, c *cluster) {
		c.found(volume.Options{})
		c.Start(2)
		c.awaitOf(c.has(0, "vol1"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
		for i := range 2 {
			c.Kill(i)
			if err := os.RemoveAll(c.Options(i).DataDir); err != nil {
				t.Fatal(err)
			}
		}
		c.Start(0, 1)
		c.has(0, "vol1")
		c.has(1, "vol1")
		c.Kill(2)
		time.Sleep(lifecycle.BirthTimeout / 2)
		for i := range 2 {
			if status, err := c.has(i, "vol1").Status(t.Context()); err != nil || !status.Blank {
				t.Errorf("server %d is in epoch %v: %v", i, status.Epoch, err)
			}
		}
	})
}

func TestCreationWithoutAMajorityLeavesNothing(t *testing.T) {
	withOneDown(t, func(t *testing.T, c *cluster) {
		for want, q := range map[string]client.CreateRequest{
			"needs a majority":       {Servers: []string{"a", "c"}},
			"must examine the image": {Image: t.TempDir() + "/image", Servers: []string{"a", "c"}, Witnesses: []string{"b"}},
		} {
			q.SizeBytes = 1 << 20
			if err := c.create(0, "vol1", q); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		if files, ids := c.traces(0); len(files)+len(ids) > 0 {
			t.Errorf("left are %v and %v", files, ids)
		}
	})
}

func TestVolumeGrowsRightAfterAServerDies(t *testing.T) {
	for dead := range 3 {
		synctest.Test(t, func(t *testing.T) {
			c := newMemCluster(t, 3, nil)
			c.Volume.OnDegraded = roster.Majority
			c.Start(0, 1, 2)
			c.AwaitHealthy(0, 1, 2)
			c.Kill(dead)
			synctest.Wait()
			if r, err := c.resize((dead+2)%3, 2*servertest.VolumeSize, false); err != nil || r.State != client.StateDegraded {
				t.Fatalf("without server %d: %+v, %v", dead, r, err)
			}
			c.Start(dead)
			c.Await(dead, "followed", func(s VolumeStatus) bool { return s.State == StateHealthy && s.SizeBytes == 2*servertest.VolumeSize })
		})
	}
}

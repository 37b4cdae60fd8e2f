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
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// appoint has server i do something for vol0, by a command at server at.
func (c *cluster) appoint(at int, id, role string) {
	c.T.Helper()
	if _, err := servertest.Command[client.MemberReport](c.T.Context(), c.Servers[at].Volume("vol0"), "member", `{"server":"`+id+`","role":"`+role+`","yes":true}`); err != nil {
		c.T.Fatal(err)
	}
}

// whole waits until the volume is healthy at these servers, all of which are in sync.
func (c *cluster) whole(name string, which ...int) {
	c.T.Helper()
	for _, i := range which {
		c.awaitOf(c.has(i, name), "healthy with all in sync", func(s VolumeStatus) bool {
			return s.State == StateHealthy && !slices.ContainsFunc(which, func(i int) bool { return !slices.Contains(s.InSync, c.Addrs[i].ID.String()) })
		})
	}
}

// replace puts an empty machine with the same configuration in the place of a server.
func (c *cluster) replace(i int) {
	c.T.Helper()
	c.Kill(i)
	if err := os.RemoveAll(c.Options(i).DataDir); err != nil {
		c.T.Fatal(err)
	}
	c.Start(i)
}

// Its table names one server, which made the volume. An empty machine in the place of that one made another
// volume of the name.
func TestSoleConfiguredServerIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, func(o *Options) {
			o.Volumes[0].Servers = []record.ServerID{record.MustServerID("a")}
			if o.ID != record.MustServerID("a") {
				o.Volumes, o.Unlisted = nil, o.Volumes
			}
		})
		c.Start(0, 1, 2)
		c.AwaitHealthy(0)
		c.Connect(0, "db").Write(0, []byte("1"))
		c.appoint(0, "b", "copy")
		c.whole("vol0", 0, 1)
		c.appoint(0, "c", "copy")
		c.whole("vol0", 0, 1, 2)
		if _, err := servertest.Command[client.SetReport](t.Context(), c.Servers[0].Volume("vol0"), "set", `{"on_degraded":"`+roster.Majority.String()+`"}`); err != nil {
			t.Fatal(err)
		}
		c.replace(0)
		c.whole("vol0", 0, 1, 2)
		c.Connect(0, "db").WantRead(0, []byte("1"))
	})
}

// Its copy had been removed, and it was off when it was made a server of the volume again. It never took part.
func TestServerAddedWhileDownJoinsOnStart(t *testing.T) {
	for _, made := range []string{"by a table", "by a table that was taken out", "by a command"} {
		t.Run(made, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				taken := false
				c := newDiskCluster(t, 3, func(o *Options) {
					if made == "by a command" || taken && o.ID == record.MustServerID("c") {
						o.Volumes = nil
					}
				})
				c.Start(0, 1, 2)
				time.Sleep(time.Second) // until they are linked
				if made == "by a command" {
					if err := c.create(0, "vol0", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b", "c"}, OnDegraded: "suspend"}); err != nil {
						t.Fatal(err)
					}
				}
				c.whole("vol0", 0, 1, 2)
				c.Connect(0, "db").Write(0, []byte("1"))
				taken = made == "by a table that was taken out"
				for _, discard := range []bool{false, true} {
					c.appoint(0, "c", "")
					synctest.Wait()
					if v := c.Servers[2].Volume("vol0"); v != nil { // unless c has set its copy aside by itself
						c.awaitOf(v, "out", func(s VolumeStatus) bool { return s.State == StateSuspended })
						if _, err := c.Servers[2].Lifecycle().RemoveWith(t.Context(), lifecycle.Removal{Name: "vol0", Skip: lifecycle.Forced, Copy: true}); err != nil {
							t.Fatal(err)
						}
					}
					if discard {
						c.Servers[2].Lifecycle().Expire(t.Context(), lifecycle.RemovedKept)
					}
					time.Sleep(time.Minute)
					if c.Servers[2].Volume("vol0") != nil {
						t.Fatal("the removed copy is back")
					}
					c.Kill(2)
					synctest.Wait() // until a has noticed that the link is gone
					c.appoint(0, "c", "copy")
					c.Start(2)
					c.whole("vol0", 0, 1, 2)
					time.Sleep(time.Second) // for a late deletion
					c.Kill(2)
					c.Start(2)
					c.whole("vol0", 0, 1, 2)
				}
			})
		})
	}
}

// The new machine's configuration of the volume is as old as the volume, older, or missing.
func TestReplacedServerGetsTheVolumeBackWithAnyConfiguration(t *testing.T) {
	section := func(o *Options, servers ...string) {
		o.Volumes = []volume.Options{{Name: "vol0", Size: 1 << 20, OnDegraded: roster.Suspend}}
		for _, id := range servers {
			o.Volumes[0].Servers = append(o.Volumes[0].Servers, record.MustServerID(id))
		}
		if !slices.Contains(servers, o.ID.String()) {
			o.Volumes, o.Unlisted = nil, o.Volumes
		}
	}
	for _, file := range []struct {
		name   string
		before func(*Options) // where the volume comes into being
		after  func(*Options) // of the new machine
	}{
		{"a table of another volume", func(o *Options) { section(o, "a", "b", "c") }, func(o *Options) {
			o.Volumes = []volume.Options{{Name: "vol1", Size: 1 << 20, Servers: []record.ServerID{o.ID}, OnDegraded: roster.Suspend}}
		}},
		{"a table that does not name it", func(o *Options) { section(o, "a", "b", "c") }, func(o *Options) { section(o, "a", "b") }},
		{"a table of the volume, which a command made", func(o *Options) { o.Volumes = nil }, func(o *Options) { section(o, "a", "b", "c") }},
		{"a table of itself alone, of a volume that a command made", func(o *Options) { o.Volumes = nil }, func(o *Options) { section(o, "c") }},
	} {
		t.Run(file.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDiskCluster(t, 3, file.before)
				c.Start(0, 1, 2)
				time.Sleep(time.Second) // until they are linked
				if c.Servers[0].Volume("vol0") == nil {
					if err := c.create(0, "vol0", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b", "c"}, OnDegraded: "suspend"}); err != nil {
						t.Fatal(err)
					}
				}
				c.whole("vol0", 0, 1, 2)
				c.Connect(0, "db").Write(0, []byte("1"))
				c.Change = func(o *Options) {
					file.after(o)
					o.Files = slowToDelete{datadir.OSFiles{}}
				}
				for range 2 {
					c.Kill(2)
					if err := c.Forget(0, "c", true); err != nil {
						t.Fatal(err)
					}
					c.replace(2)
					c.whole("vol0", 0, 1, 2)
					c.Kill(2)
					c.Start(2)
					c.whole("vol0", 0, 1, 2)
				}
				c.Connect(2, "db").WantRead(0, []byte("1"))
			})
		})
	}
}

// It was refused, unless all files of the other servers were corrected before.
func TestReplacedServerMayHaveAnotherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		moved := false
		c := newDiskCluster(t, 3, func(o *Options) {
			if moved && o.ID == record.MustServerID("c") {
				o.Peers, o.Servers = "c:2", append(slices.Clone(o.Servers[:2]), ServerAddr{ID: o.ID, Addr: "c:2"})
			}
		})
		c.Start(0, 1, 2)
		c.whole("vol0", 0, 1, 2)
		if err := c.Servers[0].Membership().CheckJoin(record.MustServerID("c"), "c:2", false); err == nil {
			t.Error("c may be replaced while it runs")
		}
		c.Kill(2)
		if err := c.Forget(0, "c", true); err != nil {
			t.Fatal(err)
		}
		if err := c.Servers[0].Membership().CheckJoin(record.MustServerID("c"), "c:2", false); err != nil {
			t.Fatal(err)
		}
		if err := c.Servers[0].Membership().Join(t.Context(), record.MustServerID("c"), "c:2", false); err != nil {
			t.Fatal(err)
		}
		moved = true
		c.replace(2)
		c.whole("vol0", 0, 1, 2)
		c.Kill(0)
		c.Start(0)
		c.whole("vol0", 0, 1, 2)
	})
}

// The others took it for a server that is off, and advised to start it.
func TestServerThatCannotHoldAVolumeNamesTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, func(o *Options) { o.Volumes = nil })
		c.Start(0, 1, 2)
		time.Sleep(time.Second) // until they are linked
		c.Kill(2)
		if err := c.create(0, "vol0", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}, OnDegraded: "suspend"}); err != nil {
			t.Fatal(err)
		}
		c.Kill(0)
		c.Kill(1)
		c.Start(2)
		if err := c.create(2, "vol0", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"c"}, IgnoreSpace: true, NoMajority: true}); err != nil {
			t.Fatal(err)
		}
		c.Kill(2)
		c.Start(0, 1)
		c.whole("vol0", 0, 1)
		c.appoint(0, "c", "copy")
		c.Start(2)
		st := c.Await(0, "giving the reason", func(s VolumeStatus) bool { return strings.Contains(s.Reason, "server c has vol0") })
		t.Logf("%s; next: %s", st.Reason, st.Next)
		if strings.Contains(st.Next, "start c") {
			t.Errorf("people are to start c, which runs: %s", st.Next)
		}
	})
}

// It had no history before the next automatic snapshot, and none at all where nobody wrote.
func TestReplacedServerKeepsTheVolumesHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.Start(0, 1, 2)
		c.whole("vol0", 0, 1, 2)
		c.Connect(0, "db").Write(0, []byte("1"))
		if err := c.Vol(0).PointInTime().SetHistory(t.Context(), 24*time.Hour); err != nil {
			t.Fatal(err)
		}
		c.Kill(2)
		if err := c.Forget(0, "c", true); err != nil {
			t.Fatal(err)
		}
		c.replace(2)
		c.whole("vol0", 0, 1, 2)
		c.awaitOf(c.Vol(2), "history", func(VolumeStatus) bool {
			h := c.Vol(2).PointInTime().History()
			return h != nil && h.WantedSeconds == 24*60*60 && !h.ExactSince.IsZero()
		})
	})
}

// slowToDelete lets other goroutines overtake the deletion of an image.
type slowToDelete struct{ datadir.Files }

func (f slowToDelete) Remove(path string) error {
	if strings.HasSuffix(path, ".img") {
		time.Sleep(100 * time.Millisecond)
	}
	return f.Files.Remove(path)
}

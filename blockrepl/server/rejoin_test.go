package server_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// guest is a cluster in which tables make vol0 on a and b. No table names c, nor has c's file any.
func guest(t *testing.T) *cluster {
	c := newDiskCluster(t, 3, nil)
	c.Change = func(o *Options) {
		o.Volumes[0].Servers = o.Volumes[0].Servers[:2]
		if o.ID == record.MustServerID("c") {
			o.Volumes = nil
		}
	}
	return c
}

// member makes c one of vol0's servers in that role; "": none of them.
func (c *cluster) member(role string) {
	c.T.Helper()
	if _, err := servertest.Command[client.MemberReport](c.T.Context(), c.Servers[0].Volume("vol0"), "member", `{"server":"c","role":"`+role+`"}`); err != nil {
		c.T.Fatal(err)
	}
}

// exchange puts an empty machine in the place of c.
func (c *cluster) exchange() {
	c.T.Helper()
	c.Kill(2)
	if slices.Contains(c.Status(0).InSync, "c") {
		if err := c.Forget(0, "c", true); err != nil {
			c.T.Fatal(err)
		}
	}
	if err := os.RemoveAll(c.Options(2).DataDir); err != nil {
		c.T.Fatal(err)
	}
	c.Start(2)
}

// takesPart waits until c does, and the volume is healthy.
func (c *cluster) takesPart(role string) {
	c.T.Helper()
	c.awaitOf(c.has(2, "vol0"), "healthy", func(s VolumeStatus) bool {
		return s.State == StateHealthy && slices.Contains(s.InSync, "c") == (role == "copy")
	})
	c.AwaitHealthy(0)
}

// The volume of a table came to a member only by its own file, or by "member add" while the server ran. A machine
// that took the place of such a member never got it: a witness was missing, and no one took over any more.
func TestLateMemberReceivesAConfiguredVolume(t *testing.T) {
	for _, role := range []string{"copy", "witness", "async"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var reported atomic.Int64
				c := guest(t)
				section := c.Change
				c.Change = func(o *Options) {
					section(o)
					countLines(o, "c", "counts on this server", &reported)
				}
				c.Start(0, 1)
				c.AwaitHealthy(0, 1)
				c.Connect(0, "db").Write(0, []byte("1"))
				c.member(role) // c has never run
				c.Start(2)
				c.takesPart(role)
				c.exchange()
				c.takesPart(role)
				before := c.Change
				c.Change = func(o *Options) { // the others' tables are corrected
					if before(o); o.ID != record.MustServerID("c") {
						o.Volumes[0].Servers = c.Volume.Servers
					}
				}
				for i := range 2 {
					c.Stop(i, false)
					c.Start(i)
					c.takesPart(role)
				}
				c.exchange()
				c.takesPart(role)
				c.Kill(2)
				c.Start(2)
				c.takesPart(role)
				if n := reported.Load(); n > 0 {
					t.Errorf("the log advises %d times to add the volume to the file of c", n)
				}
			})
		})
	}
}

// c's file has a table for a volume of its own, and none for vol0: nor do the others' tables name c.
func TestMemberWithItsOwnConfiguredVolumesRejoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := guest(t)
		section := c.Change
		c.Change = func(o *Options) {
			if section(o); o.ID == record.MustServerID("c") {
				o.Volumes = []volume.Options{{Name: "vol1", Size: 1 << 20, Servers: []record.ServerID{o.ID}, OnDegraded: roster.Suspend}}
			}
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.member("copy")
		c.Start(2)
		c.takesPart("copy")
		c.exchange()
		c.takesPart("copy")
	})
}

// It comes as soon as another server describes it.
func TestFailedRejoinIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := guest(t)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.member("copy")
		for i := range 2 {
			c.Servers[i].Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
				if c.Path == "/peer/lifecycle-has" {
					return errors.New("busy")
				}
				return serve()
			})
		}
		c.Start(2)
		time.Sleep(10 * time.Second)
		if c.Servers[2].Volume("vol0") != nil {
			t.Fatal("c has a volume that nobody has described")
		}
		for i := range 2 {
			c.Servers[i].Intercept(nil)
		}
		c.takesPart("copy")
	})
}

// A copy that the operator has removed does not come back either.
func TestRemovedMemberDoesNotRejoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := guest(t)
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1)
		c.member("copy")
		c.takesPart("copy")
		c.member("")
		c.AwaitHealthy(0)
		c.awaitOf(c.has(2, "vol0"), "out", func(s VolumeStatus) bool { return s.State == StateSuspended })
		if _, err := c.Servers[2].Lifecycle().RemoveWith(t.Context(), lifecycle.Removal{Name: "vol0", Skip: lifecycle.Forced, Copy: true}); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			time.Sleep(time.Minute)
			if c.Servers[2].Volume("vol0") != nil {
				t.Fatal("c has the volume again")
			}
			c.exchange()
		}
	})
}

// The image of a's table lies on a's host. c opened the same path on its own, and would have overwritten the file there.
func TestMemberUsesItsOwnImagePath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := guest(t)
		section, disk := c.Change, filepath.Join(t.TempDir(), "disk")
		c.Change = func(o *Options) {
			if section(o); o.ID == record.MustServerID("a") {
				o.Volumes[0].Image = disk
			}
		}
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1)
		c.member("copy")
		c.takesPart("copy")
		c.exchange()
		c.takesPart("copy")
		if got, want := c.Servers[2].Volume("vol0").Path(), datadir.ImageFile(c.Options(2).DataDir, "vol0"); got != want {
			t.Errorf("the image of c is %s, want %s", got, want)
		}
	})
}

package server_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/cockroachdb/pebble/v2"
)

// spoilMeta flips a bit in the value of a small key of a stopped server's journal.
func (c *cluster) spoilMeta(i int, key []byte) {
	c.T.Helper()
	db, err := pebble.Open(filepath.Join(c.Dir, c.Addrs[i].ID.String(), "journal"), &pebble.Options{FormatMajorVersion: pebble.FormatNewest})
	if err != nil {
		c.T.Fatal(err)
	}
	defer db.Close()
	v, closer, err := db.Get(key)
	if err != nil {
		c.T.Fatal(err)
	}
	v = append([]byte(nil), v...)
	if err := closer.Close(); err != nil {
		c.T.Fatal(err)
	}
	v[len(v)/2] ^= 1
	if err := db.Set(key, v, pebble.Sync); err != nil {
		c.T.Fatal(err)
	}
}

// wantFailed looks at vol1 of the server b, which could not be opened, beside vol0.
func (c *cluster) wantFailed(reason string) {
	c.T.Helper()
	c.AwaitHealthy(0, 1)
	c.ConnectTo(0, "vol0").Write(0, []byte("2"))
	v := c.Servers[1].Volume("vol1")
	if st := servertest.StatusOf(v); st.State != StateFailed || !strings.Contains(st.Reason, reason) || st.Next == "" {
		c.T.Errorf("vol1 is %s: %q, next %q; want failed: %q", st.State, st.Reason, st.Next, reason)
	}
	if _, err := v.Connect(c.T.Context(), volume.ClientInfo{Identity: "db2", StaleOK: true}); !errors.Is(err, volume.ErrAborted) {
		c.T.Errorf("vol1 lets a client in: %v", err)
	}
	if _, err := v.Verify(c.T.Context(), client.VerifyRequest{}); err == nil {
		c.T.Error("vol1 verifies")
	}
	master := c.Servers[0].Volume("vol1")
	c.awaitOf(master, "the reason from b", func(s VolumeStatus) bool { return strings.Contains(s.Peers[0].Reason, reason) })
	if a := v.CanGrow(1 << 30); a.OK {
		c.T.Error("vol1 can be made larger")
	}
}

// awaitOf is await for any volume.
func (c *cluster) awaitOf(v *volume.Volume, what string, ok func(VolumeStatus) bool) {
	c.T.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(servertest.Timeout); time.Now().Before(deadline); <-tick.C {
		if ok(servertest.StatusOf(v)) {
			return
		}
	}
	c.T.Fatalf("volume %s of server %s never got to: %s; it is %+v", v.Name(), servertest.ServerOf(v).ID(), what, servertest.StatusOf(v))
}

// has waits until server i has a volume, which it may learn of from a peer.
func (c *cluster) has(i int, name string) *volume.Volume {
	c.T.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(servertest.Timeout); time.Now().Before(deadline); <-tick.C {
		if v := c.Servers[i].Volume(name); v != nil {
			return v
		}
	}
	c.T.Fatalf("server %s never got volume %s", c.Addrs[i].ID, name)
	return nil
}

// takeAway puts directories into the place of images of server i, and returns a function that undoes it.
func (c *cluster) takeAway(i int, images ...string) (back func()) {
	c.T.Helper()
	var paths []string
	for _, name := range images {
		path := filepath.Join(c.Options(i).DataDir, "images", name)
		if err := errors.Join(os.Rename(path, path+".away"), os.Mkdir(path, 0o700)); err != nil {
			c.T.Fatal(err)
		}
		paths = append(paths, path)
	}
	return func() {
		c.T.Helper()
		for _, path := range paths {
			if err := errors.Join(os.Remove(path), os.Rename(path+".away", path)); err != nil {
				c.T.Fatal(err)
			}
		}
	}
}

// One image that could not be opened, as on a disk that did not come back after a boot,
// kept a server from starting, with all its volumes; then its volume stayed away until a
// restart, though the disk was there 3 s later.
func TestLateImageIsOpenedWithoutAffectingOtherVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.two()
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.ConnectTo(0, "vol0").Write(0, []byte("1"))
		late := c.ConnectTo(0, "vol1")
		late.Write(0, []byte("1"))
		c.Kill(1)
		back := c.takeAway(1, "vol1.img")
		c.Start(1)
		c.wantFailed("open image")
		was := c.Servers[1].Volume("vol1")
		link := c.Servers[0].Host().Links.To(c.Addrs[1].ID)
		back()
		c.awaitOf(c.Servers[0].Volume("vol1"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
		now := c.Servers[1].Volume("vol1")
		c.awaitOf(now, "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
		if now == was {
			t.Error("the volume that failed became healthy")
		}
		if c.Servers[0].Host().Links.To(c.Addrs[1].ID) != link {
			t.Error("there is a new link; the other volumes lost the one before")
		}
		late.Write(0, []byte("2")) // which waits for b
		c.ConnectTo(0, "vol0").Write(0, []byte("3"))
		c.Stop(1, true)
		c.Start(1)
		c.awaitOf(c.Servers[1].Volume("vol1"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
	})
}

// The master of a volume whose image comes late continues where it was, without a restart.
func TestMasterWithALateImageLeadsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.two()
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.ConnectTo(0, "vol1").Write(0, []byte("1"))
		c.Kill(0)
		back := c.takeAway(0, "vol1.img")
		c.Start(0)
		c.AwaitHealthy(0, 1) // vol0, over the same links
		c.awaitOf(c.Servers[1].Volume("vol1"), "the reason from a", func(s VolumeStatus) bool { return strings.Contains(s.Peers[0].Reason, "open image") })
		back()
		c.awaitOf(c.Servers[1].Volume("vol1"), "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
		cl := c.ConnectTo(0, "vol1")
		cl.WantRead(0, []byte("1"))
		cl.Write(0, []byte("2"))
	})
}

// A server whose only disk was late ended, and systemd did not start it again.
func TestServerStartsEvenIfAllImagesAreLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.two()
		c.Start(0)
		c.AwaitHealthy(0)
		c.Kill(0)
		back := c.takeAway(0, "vol0.img", "vol1.img")
		c.Start(0)
		for _, volume := range []string{"vol0", "vol1"} {
			if st := servertest.StatusOf(c.Servers[0].Volume(volume)); st.State != StateFailed || !strings.Contains(st.Reason, "is a directory") || !strings.Contains(st.Next, "by itself") {
				t.Errorf("%s is %s: %q, next %q", volume, st.State, st.Reason, st.Next)
			}
		}
		back()
		for _, volume := range []string{"vol0", "vol1"} {
			c.awaitOf(c.Servers[0].Volume(volume), "the image opened", func(VolumeStatus) bool {
				return servertest.StatusOf(c.Servers[0].Volume(volume)).State == StateHealthy
			})
		}
		c.ConnectTo(0, "vol1").Write(0, []byte("1"))
	})
}

// A flipped bit in one volume's saved state kept the server
// from starting, with all its volumes; one in its records did not.
func TestDamagedStateOfAVolumeLeavesTheOthersAlone(t *testing.T) {
	for _, key := range []string{"hard", "table", "memory"} { // the volume's name is in the first
		t.Run(key, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newDiskCluster(t, 2, nil)
				c.two()
				c.Start(0, 1)
				c.AwaitHealthy(0, 1)
				c.ConnectTo(0, "vol0").Write(0, []byte("1"))
				c.ConnectTo(0, "vol1").Write(0, []byte("1"))
				v := c.Servers[1].Volume("vol1")
				c.awaitOf(v, "the state stored", func(VolumeStatus) bool {
					_, ok, err := v.Journal().Meta(key)
					return ok && err == nil
				})
				uuid := v.UUID()
				c.Stop(1, false)
				c.spoilMeta(1, append(append([]byte{'m'}, uuid[:]...), key...))
				for range 2 { // the first start changed nothing
					c.Start(1)
					c.wantFailed("saved state is damaged")
					c.Stop(1, true)
				}
			})
		})
	}
}

// A server with nothing to serve, now or later, says so by not starting.
func TestServerDoesNotStartIfAllVolumesFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		c.AwaitHealthy(0)
		uuid := c.Servers[0].Volume("vol0").UUID()
		c.Stop(0, false)
		c.spoilMeta(0, append(append([]byte{'m'}, uuid[:]...), "hard"...))
		s, err := NewServer(c.Options(0))
		if err != nil {
			t.Fatal(err)
		}
		if err = s.Start(t.Context()); err == nil {
			c.Servers[0] = s
			t.Fatal("a server starts of which nothing is left")
		}
		if !strings.Contains(err.Error(), "saved state is damaged") {
			t.Errorf("Start says nothing of it: %v", err)
		}
	})
}

// Stop may be called at any time. After a Start that had failed it closed everything a
// second time, and panicked.
func TestStopAfterAFailedStart(t *testing.T) {
	c := newCluster(t, 2, nil)
	ln, err := net.Listen("tcp", c.Addrs[0].Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	s, err := NewServer(c.Options(0))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Start(t.Context()); err == nil {
		t.Fatal("Start with its address in use succeeds")
	}
	if err := s.Stop(t.Context(), false); err != nil {
		t.Errorf("Stop: %v", err)
	}
}

// A Stop that came before Start was forgotten: the server started, and no later Stop did
// anything.
func TestStopBeforeStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		s, err := NewServer(c.Options(0))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if err := s.Start(t.Context()); err == nil {
			s.CloseAll(false)
			t.Error("a server that was stopped starts")
		}
	})
}

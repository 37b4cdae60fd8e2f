package server_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"golang.org/x/sys/unix"
)

// scarce is osFiles with little free space.
type scarce struct {
	datadir.OSFiles
	free *atomic.Int64
}

func (s scarce) Free(string) (int64, error) { return s.free.Load(), nil }

// An image of which every block was allocated was refused each write on a file system
// with less than 256 MiB free, although it asks for none of them.
func TestAllocatedImageNeedsNoReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		free.Store(1 << 40)
		c := newDiskCluster(t, 1, nil)
		c.Change = func(o *Options) { o.Files = scarce{free: &free} }
		path := c.imagePath(0)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		f, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := unix.Fallocate(int(f.Fd()), 0, 0, servertest.VolumeSize); err != nil {
			t.Skipf("needs a file system that allocates: %v", err)
		}
		f.Close()
		if r := image.SpaceNeedOf(path, servertest.VolumeSize); r.Left > 0 || r.Spare > 64<<20 {
			t.Skipf("needs a file system that overwrites in place: %+v", r)
		}
		free.Store(100 << 20)
		c.Start(0)
		cl := c.Connect(0, "client")
		one := bytes.Repeat([]byte("1"), 4096)
		cl.Write(0, one)
		// It stays so: trimmed space must not go to others before it is written again.
		if err := cl.Change(volume.OpTrim, 0, nil, servertest.VolumeSize); err != nil {
			t.Fatalf("trim: %v", err)
		}
		c.Await(0, "applied", func(s VolumeStatus) bool { return s.Applied == s.Last })
		if r := image.SpaceNeedOf(path, servertest.VolumeSize); r.Left > 0 {
			t.Errorf("a trim gave %d bytes back", r.Left)
		}
		cl.Write(8192, one)
		cl.WantRead(8192, one)
		c.AwaitHealthy(0)

		// With space it frees trimmed space, and then needs it again.
		free.Store(1 << 40)
		c.Await(0, "blocks given back", func(VolumeStatus) bool {
			if err := cl.Change(volume.OpTrim, 0, nil, servertest.VolumeSize); err != nil {
				t.Fatalf("trim: %v", err)
			}
			return image.SpaceNeedOf(path, servertest.VolumeSize).Left > 0
		})
		free.Store(replica.SpaceReserve + 1<<20)
		c.Await(0, "out of space", func(s VolumeStatus) bool { return s.State == StateSuspended })
		waits := cl.Begin(volume.OpWrite, 0, one, 0)
		// No more is needed than it can take.
		free.Store(replica.SpaceReserve + servertest.VolumeSize + 1<<20)
		if err := <-waits; err != nil {
			t.Errorf("write that waited for space: %v", err)
		}
	})
}

// smallFS is a file system of 512 MiB.
func smallFS(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if os.Geteuid() != 0 {
		t.Skip("needs root, to mount a small file system")
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=512m"); err != nil {
		t.Fatalf("mount a small file system: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// fillUp begins to write compressible data, many writes at once, until the connection
// ends: no write may end with anything else than success before.
func fillUp(tc *servertest.Conn, all *sync.WaitGroup, writers int, size int64) {
	one := bytes.Repeat([]byte{0xff}, 4<<20)
	next := new(atomic.Int64)
	for range writers {
		all.Go(func() {
			for {
				off := next.Add(int64(len(one))) - int64(len(one))
				if off >= size {
					tc.Cluster.T.Errorf("all of the volume was written, to a file system of 512 MiB")
					return
				}
				err := <-tc.Begin(volume.OpWrite, off, one, 0)
				if errors.Is(err, volume.ErrAborted) {
					return
				}
				if err != nil {
					tc.Cluster.T.Errorf("write at %d MiB, to a file system of 512: %v", off>>20, err)
					return
				}
			}
		})
	}
}

// stillness counts the looks at a volume of which the writes wait for free space.
type stillness struct {
	last  uint64
	looks int
}

// full reports whether they have done so for long: no further write was numbered, and all numbered ones are applied.
func (s *stillness) full(v *volume.Volume) bool {
	st := servertest.StatusOf(v)
	if st.State != StateSuspended || st.Applied != st.Last || st.Last != s.last {
		*s = stillness{last: st.Last}
	}
	s.looks++
	return s.looks > 50
}

// Bug: each of several volumes with images on one file system promised all that was free
// there: together they filled it, and left.
func TestVolumesShareTheFreeSpaceOfAFileSystem(t *testing.T) {
	dir := smallFS(t)
	c := newCluster(t, 1, nil)
	c.Change = func(o *Options) {
		for _, name := range []string{"vol1", "vol2", "vol3"} {
			v := c.Volume
			v.Name, v.Image = name, filepath.Join(dir, name)
			o.Volumes = append(o.Volumes, v)
		}
	}
	c.Volume.Size, c.Volume.Image = 2<<30, filepath.Join(dir, "vol0")
	c.Start(0)
	var all sync.WaitGroup
	var conns []*servertest.Conn
	for _, v := range c.Servers[0].Volumes() {
		cl := c.ConnectTo(0, v.Name())
		conns = append(conns, cl)
		fillUp(cl, &all, 32, c.Volume.Size)
	}
	for _, v := range c.Servers[0].Volumes() {
		var still stillness
		c.Await(0, v.Name()+" waits for space", func(VolumeStatus) bool { return still.full(v) })
	}
	for _, cl := range conns {
		cl.Close()
	}
	all.Wait()
	for _, v := range c.Servers[0].Volumes() {
		if st := servertest.StatusOf(v); st.State == StateFailed {
			t.Errorf("volume %s failed: %s", v.Name(), st.Reason)
		}
	}
}

// Space was reserved for an image by a record's encoded bytes. Of compressible data
// far more was committed than the image's file system could take before anybody looked at
// it again: every server left the volume, and none came back before there was free space.
func TestFullImageHoldsBackCompressibleWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Volume.Size, c.Volume.Image = 2<<30, filepath.Join(smallFS(t), "vol0")
		c.Start(0)
		cl := c.Connect(0, "client")
		var all sync.WaitGroup
		fillUp(cl, &all, 8, c.Volume.Size)
		var still stillness
		c.Await(0, "writes wait for space", func(VolumeStatus) bool { return still.full(c.Vol(0)) })
		// A trim frees space, and the writes continue by themselves.
		if err := cl.Change(volume.OpTrim, 4<<20, nil, 64<<20); err != nil {
			t.Fatalf("trim: %v", err)
		}
		c.Await(0, "writes again", func(s VolumeStatus) bool { return s.Last > still.last+8 })
		cl.Close()
		all.Wait()
		if st := c.Status(0); st.State == StateFailed {
			t.Errorf("the volume failed: %s", st.Reason)
		}
		c.Kill(0)
		s, err := NewServer(c.Options(0))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.Servers[0] = s
		st := c.Await(0, "all applied, or failed", func(s VolumeStatus) bool { return s.Applied == s.Last && s.Last > 0 || s.State == StateFailed })
		if st.State == StateFailed {
			t.Errorf("after a restart the volume is %s: %s", st.State, st.Reason)
		}
		cl = c.ConnectAs(0, volume.ClientInfo{Identity: "client", Takeover: true})
		cl.WantRead(0, bytes.Repeat([]byte{0xff}, 4<<20))
	})
}

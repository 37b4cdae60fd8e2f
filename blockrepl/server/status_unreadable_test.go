package server_test

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// badSector is an image file of which [lo,hi) cannot be read until it is written.
type badSector struct {
	image.File
	lo, hi int64
	bad    *atomic.Bool
}

func (f *badSector) ReadAt(p []byte, off int64) (int, error) {
	if f.bad.Load() && off < f.hi && off+int64(len(p)) > f.lo {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(p, off)
}

func (f *badSector) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	if err == nil && off <= f.lo && off+int64(len(p)) >= f.hi {
		f.bad.Store(false) // as a disk does: the sector is put elsewhere
	}
	return n, err
}

// The resync from a disk with one bad sector stood still.
func TestResyncPassesABadSector(t *testing.T) {
	for _, servers := range []int{2, 3} {
		synctest.Test(t, func(t *testing.T) { passBadSector(t, servers) })
	}
}

// onBadSector makes a cluster whose server a cannot read 4096 bytes at lo while bad is
// set.
func onBadSector(t *testing.T, servers int, lo int64, bad *atomic.Bool) (*cluster, []*vfs.MemFS) {
	return memCluster(t, servers, func(o *Options) {
		if o.ID != record.MustServerID("a") {
			return
		}
		files := o.Files.(datadirtest.Files)
		o.OpenImage = func(i image.Options) (*image.Image, error) {
			i.OpenFile = func() (image.File, error) {
				f, err := files.Image(i.Path)
				return &badSector{f, lo, lo + 4096, bad}, err
			}
			return image.Open(i)
		}
	})
}

func passBadSector(t *testing.T, servers int) {
	const lo = 40 << 10
	var bad atomic.Bool
	c, disks := onBadSector(t, servers, lo, &bad)
	for i := range servers {
		c.Start(i)
	}
	defer c.KillAll()
	cl := c.Connect(0, "client")
	defer cl.Close()
	cl.Write(0, bytes.Repeat([]byte("1"), 1<<20))
	c.AwaitHealthy(0, servers-1)
	cl.WantRead(lo, bytes.Repeat([]byte("1"), 4096)) // it is in the image, not on the way there

	last := servers - 1
	c.Stop(last, false)
	bad.Store(true)
	if err := c.Forget(0, c.Addrs[last].ID.String(), servers == 2); err != nil {
		t.Fatal(err)
	}
	disks[last] = vfs.NewCrashableMem()
	c.Start(last)
	c.Await(last, "in sync", func(s VolumeStatus) bool { return len(s.InSync) == servers })
	if servers == 3 {
		c.AwaitHealthy(0, 1, 2)
		c.EqualImages(0, 1, 2)
		return
	}
	for i := range servers {
		if st := c.Status(i); !strings.Contains(st.Reason, "4096 bytes at 40960") {
			t.Errorf("server %d does not name the lost block: %s", i, st.Reason)
		}
	}
	if err := cl.ReadAt(t.Context(), make([]byte, 4096), lo); !errors.Is(err, syscall.EIO) {
		t.Errorf("read of the bad sector: %v", err)
	}
	cl.Write(lo, bytes.Repeat([]byte("2"), 4096))
	c.AwaitHealthy(0, 1)
	c.EqualImages(0, 1)
}

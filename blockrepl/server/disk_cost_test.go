package server_test

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
)

// diskCost counts what servers ask of their file systems. A real one adds metadata, and rounds up to pages.
type diskCost struct{ bytes, syncs atomic.Int64 }

// install gives a server a metered file system, and a memtable of the default size.
func (c *diskCost) install(o *server.Options) {
	files := datadirtest.Files{FS: meteredFS{vfs.NewMem(), c}}
	o.Files = files
	o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
		j.FS, j.ReserveBytes = files.FS, -1
		return journal.Open(j)
	}
	o.OpenImage = func(i image.Options) (*image.Image, error) {
		i.OpenFile = func() (image.File, error) { return files.Image(i.Path) }
		return image.Open(i)
	}
}

type meteredFS struct {
	vfs.FS
	cost *diskCost
}

func (m meteredFS) meter(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return meteredFile{f, m.cost}, nil
}

func (m meteredFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return m.meter(m.FS.Create(name, c))
}

func (m meteredFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return m.meter(m.FS.OpenReadWrite(name, c, o...))
}

func (m meteredFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return m.meter(m.FS.ReuseForWrite(from, to, c))
}

func (m meteredFS) OpenDir(name string) (vfs.File, error) { return m.meter(m.FS.OpenDir(name)) }

type meteredFile struct {
	vfs.File
	cost *diskCost
}

func (f meteredFile) Write(p []byte) (int, error) {
	f.cost.bytes.Add(int64(len(p)))
	return f.File.Write(p)
}

func (f meteredFile) WriteAt(p []byte, off int64) (int, error) {
	f.cost.bytes.Add(int64(len(p)))
	return f.File.WriteAt(p, off)
}

func (f meteredFile) Sync() error {
	f.cost.syncs.Add(1)
	return f.File.Sync()
}

func (f meteredFile) SyncData() error { return f.Sync() }

const volumeBlocks = servertest.VolumeSize / image.BlockBytes

// smallWrites starts three servers. Each call of write then sends n scattered blocks that do not compress, depth of them
// every millisecond, and returns the cost of one on all servers together. A block recurs after volumeBlocks writes.
func smallWrites(t *testing.T) (c *cluster, write func(n, depth int) (kib, syncs float64)) {
	cost := new(diskCost)
	c = newMemCluster(t, 3, cost.install)
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	cl := c.Connect(0, "client")
	time.Sleep(time.Minute)
	r := rand.New(rand.NewPCG(1, 1))
	order, data := r.Perm(volumeBlocks), servertest.Noise(r, servertest.VolumeSize)
	return c, func(n, depth int) (kib, syncs float64) {
		cost.bytes.Store(0)
		cost.syncs.Store(0)
		answers := make([]<-chan error, depth)
		for sent := 0; sent < n; sent += depth {
			for i := range answers {
				off := int64(order[(sent+i)%volumeBlocks]) * image.BlockBytes
				answers[i] = cl.Begin(volume.OpWrite, off, data[off:][:image.BlockBytes], image.BlockBytes)
			}
			for _, answer := range answers {
				c.Must(nil, <-answer)
			}
			time.Sleep(time.Millisecond)
		}
		kib, syncs = float64(cost.bytes.Load())/1024/float64(n), float64(cost.syncs.Load())/float64(n)
		t.Logf("depth %d: %.2f KiB and %.2f syncs for each write", depth, kib, syncs)
		return kib, syncs
	}
}

func TestSnapshotAddsFewSyncsToASmallWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, write := smallWrites(t)
		write(1024, 32)
		if _, got := write(1024, 1); got < 3 || got > 3.1 {
			t.Errorf("without a snapshot: got %.2f syncs for each write, want 3 to 3.1", got)
		}
		c.Must(c.Operator(0).Snapshot(t.Context(), c.Volume.Name, client.SnapshotRequest{Name: "s"}))
		if _, got := write(1024, 1); got > 3.4 {
			t.Errorf("after a snapshot: got %.2f syncs for each write, want at most 3.4", got)
		}
	})
}

// The journals and the images need 24 KiB. The writes span several checkpoints and a whole memtable.
func TestSmallWriteIsStoredLittleMoreThanTwiceOnEachServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, write := smallWrites(t)
		write(4*volumeBlocks, 32) // pebble begins with small memtables
		if got, _ := write(4*volumeBlocks, 32); got < 24 || got > 28 {
			t.Errorf("got %.2f KiB for each write, want 24 to 28", got)
		}
	})
}

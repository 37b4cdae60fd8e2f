package servertest

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// inMemory changes a server's options for a testing/synctest bubble: files and network are in memory, the clock is
// virtual, and random numbers are seeded.
func inMemory(o *server.Options, fs vfs.FS, n *peertest.Net, seed uint64) {
	files := datadirtest.Files{FS: fs}
	r := rand.New(rand.NewPCG(seed, uint64(o.ID[0])))
	var mu sync.Mutex
	o.Files = files
	o.Net = n
	o.Clock = virtualClock
	o.Rand = func() uint64 {
		mu.Lock()
		defer mu.Unlock()
		return r.Uint64()
	}
	o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
		if j.FS == nil { // a journal on a drive of package diskstest has that drive's file system
			j.FS = fs
		}
		j.MemTableBytes = 1 << 20
		j.ReserveBytes = -1
		return journal.Open(j)
	}
	o.OpenImage = func(i image.Options) (*image.Image, error) {
		i.OpenFile = func() (image.File, error) { return files.Image(i.Path) }
		i.Size = max(i.Size, 512) // The size must be given here, whereas a real file would report its own.
		return image.Open(i)
	}
}

// InBubble calls f with a cluster of n servers, none of them started, in a new testing/synctest bubble. Time passes
// there only when all goroutines are blocked, so a stall of the machine cannot trip a short timeout.
func InBubble(t *testing.T, n int, change func(*server.Options), f func(t *testing.T, c *Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := clusterOn(t, n, change, vfs.NewMem)
		defer c.KillAll()
		f(t, c)
	})
}

// NewMemCluster is like NewCluster, for a test in a testing/synctest bubble. The files and the network are in memory.
func NewMemCluster(t *testing.T, n int, change func(*server.Options)) *Cluster {
	c, _ := clusterOn(t, n, change, vfs.NewMem)
	c.Volume.Size = VolumeSize
	t.Cleanup(c.KillAll)
	return c
}

// NewDiskCluster is like NewMemCluster, but uses real files, for a test that corrupts or swaps them. Real disk I/O
// takes no virtual time in a testing/synctest bubble.
func NewDiskCluster(t *testing.T, n int, change func(*server.Options)) *Cluster {
	c := NewMemCluster(t, n, change)
	mem := new(peertest.Net)
	c.memory = func(o *server.Options) {
		o.Clock = virtualClock
		o.Net = mem
	}
	return c
}

// virtualClock is the Options.Clock for a testing/synctest bubble, in which time.Now returns virtual time.
func virtualClock() replica.Time { return replica.Time(time.Now().UnixNano()) }

// MemCluster returns a cluster for a testing/synctest bubble, and the in-memory disks of its servers. The disks can
// simulate a power cut, which makes them slow, because each fsync copies the whole file.
func MemCluster(t *testing.T, n int, change func(*server.Options)) (*Cluster, []*vfs.MemFS) {
	return clusterOn(t, n, change, vfs.NewCrashableMem)
}

func clusterOn(t *testing.T, n int, change func(*server.Options), newDisk func() *vfs.MemFS) (*Cluster, []*vfs.MemFS) {
	mem := new(peertest.Net)
	c := newCluster(t, n, change, func(name string) string { return name })
	c.Volume.Size = 1 << 20
	var disks []*vfs.MemFS
	for range n {
		disks = append(disks, newDisk())
	}
	c.memory = func(o *server.Options) {
		o.DataDir = c.Dir // empty, except for real files that a test's options open
		inMemory(o, disks[o.ID[0]-'a'], mem, 1)
	}
	return c, disks
}

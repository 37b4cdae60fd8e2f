package relocate_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/relocate"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// boot starts a single server whose data directory and disks are all in fs. The disk d1 has its logs elsewhere.
func boot(t *testing.T, fs vfs.FS) lab {
	return bootWith(t, fs, disks.Config{Name: "d0", Path: "/d0"}, disks.Config{Name: "d1", Path: "/d1", Journal: "/fast"})
}

func bootWith(t *testing.T, fs vfs.FS, list ...disks.Config) lab {
	files := datadirtest.Files{FS: fs}
	l := lab{servertest.NewMemCluster(t, 1, func(o *server.Options) {
		o.Volumes, o.DataDir, o.Files, o.Rand = nil, "/data", files, rand.Uint64
		o.Disks = list
		o.DiskHost = diskstest.NewRack().Host(files)
		open := o.OpenJournal
		o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
			j.FS = fs
			return open(j)
		}
	})}
	for _, dir := range []string{"/d0", "/d1", "/fast"} {
		l.Must(nil, files.MkdirAll(dir))
	}
	l.Start(0)
	return l
}

// cut is what a power cut leaves.
type cut struct {
	fs     *vfs.MemFS
	before string // the file whose fsync was next
	acked  uint64 // the last write that the client knows to be durable
}

// cutter keeps the result of a power cut before each fsync.
type cutter struct {
	fs    *vfs.MemFS
	on    atomic.Bool
	acked atomic.Uint64

	mu   sync.Mutex
	rng  *rand.Rand
	cuts []cut
}

func (c *cutter) before(op errorfs.Op) error {
	if c.on.Load() && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) {
		c.mu.Lock()
		defer c.mu.Unlock()
		acked := c.acked.Load()
		c.cuts = append(c.cuts, cut{c.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * c.rng.IntN(3), RNG: c.rng}), op.Path, acked})
	}
	return nil
}

// write overwrites another block of the snapshot.
func (c *cutter) write(conn *servertest.Conn) {
	n := c.acked.Load() + 1
	conn.Write(offsetOf(n), blockOf(n))
	c.acked.Store(n)
}

func offsetOf(n uint64) int64 { return chunkBytes + 4096*int64(n) }
func blockOf(n uint64) []byte { return binary.BigEndian.AppendUint64(make([]byte, 4088), n) }

// moveLogToData takes the log of v from its disk, and waits until the server has brought it back, as in an upgrade.
func (l lab) moveLogToData(id [16]byte, meanwhile func()) {
	l.Must(nil, l.Servers[0].Storage().MoveLog(l.T.Context(), id, disks.Data, relocate.Progress{Written: new(atomic.Int64)}))
	l.await("the log is back", func() bool {
		meanwhile()
		return l.settled("")
	})
}

func TestPowerCutAtEveryStepOfAMoveLeavesOneWholeCopy(t *testing.T) {
	for _, move := range []string{"drain", "log", "removed"} {
		t.Run(move, func(t *testing.T) {
			c := &cutter{fs: vfs.NewCrashableMem(), rng: servertest.Seeded(t)}
			var disk string
			synctest.Test(t, func(t *testing.T) { disk = c.record(t, move) })
			if t.Logf("%d cuts", len(c.cuts)); len(c.cuts) < 20 {
				t.Fatal("too few for a move")
			}
			for i, cut := range c.cuts {
				if testing.Short() && i%8 != 0 || t.Failed() {
					continue
				}
				t.Run(fmt.Sprint(i), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { cut.check(t, move, disk) })
				})
			}
		})
	}
}

// record moves the volume v, and returns the disk on which it ends.
func (c *cutter) record(t *testing.T, move string) (disk string) {
	l := boot(t, errorfs.Wrap(c.fs, errorfs.InjectorFunc(c.before)))
	l.drain("d1", true)
	conn := l.create("a")
	l.drain("d1", false)
	id := l.volume("v").UUID()
	if move == "removed" {
		conn.Close()
		l.Must(l.Operator(0).Remove(t.Context(), "v", client.RemoveRequest{}))
	}
	c.on.Store(true)
	defer c.on.Store(false)
	defer time.Sleep(time.Second) // until the old logs are deleted
	switch move {
	case "drain":
		l.drain("d0", true)
		l.await("the disk is drained", func() bool {
			c.write(conn)
			return l.settled("a/d0")
		})
		c.write(conn)
		return "d1"
	case "log":
		l.moveLogToData(id, func() { c.write(conn) })
	case "removed":
		l.moveLogToData(id, func() {})
	}
	return "d0"
}

func (c cut) check(t *testing.T, move, disk string) {
	t.Log("cut before the fsync of", c.before)
	l := boot(t, c.fs)
	switch move {
	case "drain":
		l.drain("d0", true) // the first cuts precede the command's end
	case "removed":
		l.Must(l.Operator(0).Restore(t.Context(), "v", client.RestoreRequest{}))
	}
	l.wantWhole("v", 2, 1)
	l.awaitOnly("v", disk)
	l.wantWhole("v", 2, 1)
	conn := l.ConnectTo(0, "v")
	for n := range c.acked {
		conn.WantRead(offsetOf(n+1), blockOf(n+1))
	}
}

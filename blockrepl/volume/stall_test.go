package volume_test

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: each resting volume waited five peer timeouts of its own for a disk that was known to hang.
func TestHungJournalDelaysOnlyTheFirstVolume(t *testing.T) {
	var hangs atomic.Pointer[chan struct{}]
	onHangingDisk := func(o *server.Options) {
		o.Volumes = nil
		if o.ID != record.MustServerID("c") {
			return
		}
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if until := hangs.Load(); until != nil && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) {
				<-*until
			}
			return nil
		}))
		o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
			j.FS, j.MemTableBytes, j.ReserveBytes = disk, 4<<20, -1
			return journal.Open(j)
		}
	}
	servertest.InBubble(t, 3, onHangingDisk, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		names := []string{"first", "led-by-a", "led-by-b", "led-by-c"}
		for i, servers := range [][]string{{"a", "b", "c"}, {"a", "b", "c"}, {"b", "a", "c"}, {"c", "a", "b"}} {
			c.Must(c.Operator(0).Create(t.Context(), names[i], client.CreateRequest{SizeBytes: 1 << 20, Servers: servers}))
		}
		// pebble's memtable must grow first. A full one waits for the hung disk under a mutex, which stops a bubble's clock.
		filler, noise := c.ConnectTo(0, names[0]), servertest.Seeded(t)
		for range 30 {
			filler.Write(0, servertest.Noise(noise, 64<<10))
		}
		filler.Close()
		time.Sleep(time.Minute) // they rest
		repaired := make(chan struct{})
		repair := sync.OnceFunc(func() { close(repaired) })
		defer repair()
		hangs.Store(&repaired)
		write := func(name string) time.Duration {
			began := time.Now()
			conn := c.ConnectTo(0, name)
			defer conn.Close()
			conn.Write(0, []byte(name))
			return time.Since(began)
		}
		timeout := c.Options(0).PeerTimeout
		if took := write(names[0]); took < 4*timeout || took > 6*timeout {
			t.Errorf("the first write took %v", took)
		}
		for _, name := range names[1:] {
			if took := write(name); took > timeout {
				t.Errorf("the write to %s took %v", name, took)
			}
		}
		hasC := func(name string) bool {
			status, err := c.Servers[0].Volume(name).Status(t.Context())
			c.Must(nil, err)
			return status.Config.HasInSync(record.MustServerID("c"))
		}
		time.Sleep(5 * timeout)
		if slices.ContainsFunc(names, hasC) {
			t.Error("c is in sync although its disk hangs")
		}
		repair()
		time.Sleep(time.Minute)
		for _, name := range names {
			if !hasC(name) {
				t.Errorf("c has not returned to %s", name)
			}
			c.ConnectTo(2, name).WantRead(0, []byte(name))
		}
	})
}

// The slaves' work overlaps with the master's only if the links get a record before the master's journal does.
func TestSlaveGetsARecordWhileTheMastersJournalStillTakesIt(t *testing.T) {
	var hangs atomic.Pointer[chan struct{}]
	var hung atomic.Bool
	onHangingDisk := func(o *server.Options) {
		if o.ID != record.MustServerID("a") {
			return
		}
		// The write that fills pebble's memtable begins a new WAL file, and does so in the volume's loop.
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			begins := op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpReuseForWrite
			if until := hangs.Load(); until != nil && begins && strings.HasSuffix(op.Path, ".log") {
				hung.Store(true)
				<-*until
			}
			return nil
		}))
		o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
			j.FS = disk
			j.MemTableBytes = 1 << 20
			j.ReserveBytes = -1
			return journal.Open(j)
		}
	}
	servertest.InBubble(t, 2, onHangingDisk, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		conn := c.Connect(0, "client")
		conn.Write(0, []byte("attaches the client"))
		synctest.Wait()
		repaired := make(chan struct{})
		defer close(repaired)
		hangs.Store(&repaired)
		noise := servertest.Seeded(t)
		for written := 0; !hung.Load(); written += 16 << 10 {
			if written > 2<<20 {
				t.Fatal("the master's journal has begun no new WAL file")
			}
			before := c.Status(1).Last
			conn.Begin(volume.OpWrite, 0, servertest.Noise(noise, 16<<10), 0)
			synctest.Wait()
			if last := c.Status(1).Last; last <= before {
				t.Fatalf("the slave's journal still ends at %d; the master's journal hangs: %v", last, hung.Load())
			}
		}
	})
}

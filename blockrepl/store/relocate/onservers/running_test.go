package relocate_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// onRack runs a test on two servers. The volume v lies on a's disk d0, and d1 is empty.
func onRack(t *testing.T, test func(l lab, c *servertest.Conn, rack *diskstest.Rack)) {
	synctest.Test(t, func(t *testing.T) {
		rack := diskstest.NewRack()
		rack.Add("/d0", 8<<30)
		rack.Add("/d1", 8<<30)
		l := lab{servertest.NewMemCluster(t, 2, func(o *server.Options) {
			if o.Volumes = nil; o.ID.String() == "a" {
				o.Disks, o.DiskHost = []disks.Config{{Name: "d0", Path: "/d0"}, {Name: "d1", Path: "/d1"}}, rack.Host(o.Files)
			}
		})}
		l.Start(0, 1)
		l.drain("d1", true)
		c := l.create("a", "b")
		l.drain("d1", false)
		test(l, c, rack)
	})
}

func TestDrainedCopyStaysInSyncAndKeepsItsClients(t *testing.T) {
	onRack(t, func(l lab, c *servertest.Conn, rack *diskstest.Rack) {
		v, view := l.volume("v"), l.view("v", "first")
		epoch := servertest.StatusOf(v).Epoch
		now := byte(2)
		for _, way := range [][2]string{{"d0", "d1"}, {"d1", "d0"}, {"d0", "d1"}} {
			old := v.Store()
			l.drain(way[1], false)
			l.drain(way[0], true)
			l.await("the disk is drained", func() bool {
				for range 20 {
					now |= 2
					c.Write(0, chunk(now))
					c.WantRead(0, chunk(now))
					wantView(l.T, view, 1)
					now++
				}
				return l.settled("a/" + way[0])
			})
			if got := v.Store().Disk; got != way[1] {
				l.T.Fatalf("the drain of %s has ended while the log is on %s", way[0], got)
			}
			if !clock.IsClosed(old.Journal.Released()) {
				l.T.Errorf("the drain has ended, but %s cannot be unmounted", way[0])
			}
			time.Sleep(10 * time.Second) // several probes
			if d, _ := l.Servers[0].Disks().Get(way[0]); d.State != disks.OK || l.Servers[0].Host().Stores.OnDisk(way[0]) != nil {
				l.T.Errorf("the drained disk is %s, or its store is open again", d.State)
			}
			l.awaitOnly("v", way[1])
		}
		rack.At("/d0").Fail()
		time.Sleep(10 * time.Second)
		c.Write(0, chunk(9))
		wantView(l.T, view, 1)
		view.Close()
		if st := servertest.StatusOf(v); st.State != client.StateHealthy || st.Epoch != epoch || c.Aborted.Load() {
			l.T.Errorf("the volume is %s in epoch %s, want healthy in %s; its client was cut off: %v", st.State, st.Epoch, epoch, c.Aborted.Load())
		}
		l.Kill(0)
		l.Start(0)
		l.wantWhole("v", 9, 1)
	})
}

func TestLogStaysOffADiskWithoutSpaceForItsSnapshots(t *testing.T) {
	onRack(t, func(l lab, c *servertest.Conn, rack *diskstest.Rack) {
		c.Close()
		to, err := l.Servers[0].Host().Stores.For("d1")
		l.Must(nil, err)
		rack.At("/d1").Fill(40 << 20)
		time.Sleep(10 * time.Second)
		if err := l.volume("v").MoveStore(l.T.Context(), to); err == nil || !strings.Contains(err.Error(), "disk d1 lacks") {
			l.T.Errorf("the move ends with %v", err)
		}
		l.awaitOnly("v", "d0")
		l.wantWhole("v", 2, 1)
	})
}

func TestNewStoreThatHangsInTheSwitchDelaysWritesOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var once atomic.Bool
		answers := make(chan struct{})
		l := boot(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			// Only the switch copies this file.
			if op.Kind == errorfs.OpCreate && strings.HasPrefix(op.Path, "/d1/") && strings.HasSuffix(op.Path, "/log") && !once.Swap(true) {
				<-answers
			}
			return nil
		})))
		l.drain("d1", true)
		c := l.create("a")
		l.drain("d1", false)
		l.drain("d0", true)
		l.await("the switch hangs", once.Load)
		began := time.Now()
		c.Write(0, chunk(3))
		c.WantRead(0, chunk(3))
		l.Must(l.Operator(0).Snapshot(t.Context(), "v", client.SnapshotRequest{Name: "second"}))
		c.Write(0, chunk(4))
		c.WantRead(0, chunk(4))
		l.Must(nil, l.volume("v").Checkpoint())
		if took := time.Since(began); took > l.Options(0).PeerTimeout/2 || l.settled("a/d0") {
			t.Errorf("the writes took %v; the drain has ended: %v", took, l.settled("a/d0"))
		}
		close(answers)
		l.awaitOnly("v", "d1")
		l.Kill(0)
		l.Start(0)
		l.wantWhole("v", 4, 1, 3)
	})
}

package server_test

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// startWithAsync starts a volume whose master is a, and whose asynchronous copy is on b.
func startWithAsync(t *testing.T, change func(*Options)) (*cluster, *servertest.Conn) {
	c := newMemCluster(t, 2, change)
	c.Volume.Servers, c.Volume.Async = c.Volume.Servers[:1], []record.ServerID{record.MustServerID("b")}
	c.Start(0, 1)
	cl := c.Connect(0, "client")
	cl.Write(0, []byte("attached"))
	c.AwaitHealthy(0, 1)
	return c, cl
}

// wantDegraded checks what `blockrepl status` shows about the volume at server a, and that it would fail.
func wantDegraded(t *testing.T, c *cluster, why, next string) {
	t.Helper()
	st, err := c.Operator(0).ClusterStatus(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	v := st.ClusterVolume(c.Volume.Name)
	if v.State != client.StateDegraded || !strings.Contains(v.Reason, why) || !strings.Contains(v.Next, next) {
		t.Errorf("got %s, because %q, next %q; want degraded, because %q, next %q", v.State, v.Reason, v.Next, why, next)
	}
	if !concern.NeedsOperator(st.Findings) {
		t.Errorf("status would exit with 0; its findings are %+v", st.Findings)
	}
}

// Bug: the volume was healthy, although its only copy for disasters could not be promoted.
func TestVolumeIsDegradedWhileItsAsynchronousCopyIsResynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := new(peertest.Shaped)
		c, cl := startWithAsync(t, func(o *Options) {
			o.Net = net.Host(o.ID.String())
			o.Volumes[0].Keep = 1 << 20
			servertest.Patient(o)
		})
		c.Stop(1, false)
		lacks := c.Status(0).Last + 1
		data := servertest.Noise(servertest.Seeded(t), 16<<10)
		for i := range int64(200) {
			cl.Write(i<<14, data)
		}
		c.Await(0, "without the records that b lacks", func(s VolumeStatus) bool { return s.FirstKept > lacks })
		net.Host("a").SetRate(512 << 10)
		c.Start(1)
		c.Await(0, "resyncing b", func(s VolumeStatus) bool { return len(s.Peers) == 1 && s.Peers[0].State == "resync" })
		wantDegraded(t, c, "the asynchronous copy b is being resynced, and cannot be promoted", "wait for the resync")

		c.AwaitHealthy(0, 1)
		c.Kill(0)
		c.Await(1, "without a master", func(s VolumeStatus) bool { return s.State == StateSuspended })
		if rep, err := c.Promote(1, replica.Promote{AcceptLoss: true, OldMasterDead: true}); err != nil {
			t.Errorf("promote the copy of a volume that was healthy: %v (%+v)", err, rep)
		}
	})
}

func TestVolumeIsDegradedWhileTheJournalOfItsAsynchronousCopyHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hangs atomic.Bool
		resume := make(chan struct{})
		c, cl := startWithAsync(t, func(o *Options) {
			open := o.OpenJournal
			if o.ID != record.MustServerID("b") {
				return
			}
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
					if hangs.Load() && op.Kind == errorfs.OpFileSyncData {
						<-resume
					}
					return nil
				}))
				return open(j)
			}
		})
		release := sync.OnceFunc(func() { close(resume) })
		t.Cleanup(release)
		hangs.Store(true)
		cl.Write(0, []byte("not waited for"))
		time.Sleep(3 * servertest.Timeout)
		wantDegraded(t, c, "has not finished an fsync", "repair the disk of b")
		release()
		c.AwaitHealthy(0, 1)
	})
}

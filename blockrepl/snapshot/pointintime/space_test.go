package pointintime_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
)

const mib = 1 << 20

// withFreeSpace runs test on two servers whose journals see the given free space.
func withFreeSpace(t *testing.T, test func(t *testing.T, c *servertest.Cluster, free *atomic.Int64)) {
	synctest.Test(t, func(t *testing.T) {
		c, free := servertest.NewDiskCluster(t, 2, nil), new(atomic.Int64)
		free.Store(1 << 40)
		c.Volume.Size = 64 * mib
		c.Change = func(o *server.Options) {
			servertest.Patient(o)
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.ReserveBytes, j.FreeBytes = mib, func() (int64, error) { return free.Load(), nil }
				return journal.Open(j)
			}
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		test(t, c, free)
	})
}

func TestFullDiskKeepsTheSnapshotsAndRefusesANewOne(t *testing.T) {
	withFreeSpace(t, func(t *testing.T, c *servertest.Cluster, free *atomic.Int64) {
		r, cl := servertest.Seeded(t), c.Connect(0, "db1")
		cl.Write(0, servertest.Noise(r, mib))
		c.Snapshot(0, "large")
		cl.Write(0, servertest.Noise(r, mib))
		c.Snapshot(0, "tiny")
		cl.Write(0, servertest.Noise(r, 4096))
		free.Store(400 * mib)
		time.Sleep(time.Minute)
		if st, err := c.Operator(1).ClusterStatus(t.Context(), ""); err != nil || !strings.Contains(st.Servers[0].Next, "snapshot list vol0") {
			t.Errorf("no warning comes first: %+v, %v", st.Servers, err)
		}
		free.Store(30 * mib)
		time.Sleep(time.Minute)
		for i := range 2 {
			if list := c.Vol(i).PointInTime().Snapshots(); len(list) != 2 {
				t.Errorf("server %d has the snapshots %+v, want both", i, list)
			}
		}
		for _, dryRun := range []bool{true, false} {
			c.WantCause(client.CauseNoSpace)(c.Operator(1).Snapshot(t.Context(), c.Volume.Name, client.SnapshotRequest{Name: "new", Hold: true, DryRun: dryRun}))
		}
		if _, err := c.Operator(1).GroupSnapshot(t.Context(), client.GroupSnapshotRequest{Volumes: []string{c.Volume.Name}, Name: "new"}); !client.IsRefusal(err) {
			t.Errorf("a group snapshot gives %v", err)
		}
	})
}

// The removal is a later record than the trim that waits for it. The journal has no space for even a part of the trim.
func TestRemovingAHeldSnapshotEndsTheWaitForItsSpace(t *testing.T) {
	withFreeSpace(t, func(t *testing.T, c *servertest.Cluster, free *atomic.Int64) {
		r, cl := servertest.Seeded(t), c.Connect(0, "db1")
		for off := int64(0); off < 8*mib; off += mib {
			cl.Write(off, servertest.Noise(r, mib))
		}
		c.Must(c.Operator(0).Snapshot(t.Context(), c.Volume.Name, client.SnapshotRequest{Name: "pve-held"}))
		free.Store(3 * mib)
		time.Sleep(time.Second)
		c.Must(nil, cl.Change(volume.OpTrim, 0, nil, c.Volume.Size))
		time.Sleep(5 * time.Second)
		if st := c.Status(0); st.Applied == st.Committed || len(c.Vol(0).PointInTime().Snapshots()) != 1 {
			t.Fatalf("the trim did not wait for the held snapshot: %+v", st)
		}
		c.Must(c.Operator(1).Snapshot(t.Context(), c.Volume.Name, client.SnapshotRequest{Name: "pve-held", Remove: true, AsPlatform: true}))
		time.Sleep(time.Second)
		if st := c.Status(0); st.Applied != st.Committed {
			t.Errorf("the trim still waits: %+v", st)
		}
		free.Store(50 * mib)
		c.AwaitHealthy(0, 1)
		c.WantVolume(make([]byte, c.Volume.Size), 0, 1)
	})
}

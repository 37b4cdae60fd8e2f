package pointintime_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
)

// No request removes a person's held snapshot, so a release and a removal must get past the waiting trim.
func TestReleaseAndRemovalEndTheWaitForASnapshotsSpace(t *testing.T) {
	withFreeSpace(t, func(t *testing.T, c *servertest.Cluster, free *atomic.Int64) {
		r, cl := servertest.Seeded(t), c.Connect(0, "db1")
		for off := int64(0); off < 8*mib; off += mib {
			cl.Write(off, servertest.Noise(r, mib))
		}
		c.Must(c.Operator(0).PutSnapshot(t.Context(), c.Volume.Name, "held", client.SnapshotResource{Held: new(true)}, client.ChangeFlags{}))
		free.Store(3 * mib)
		time.Sleep(time.Second)
		c.Must(nil, cl.Change(volume.OpTrim, 0, nil, c.Volume.Size))
		time.Sleep(5 * time.Second)
		if st := c.Status(0); st.Applied == st.Committed {
			t.Fatalf("the trim did not wait for the held snapshot: %+v", st)
		}
		for _, at := range []int{0, 1} {
			c.Must(c.Operator(at).PatchSnapshot(t.Context(), c.Volume.Name, "held", client.SnapshotResource{Held: new(true)}, client.ChangeFlags{}))
			c.Must(c.Operator(at).PatchSnapshot(t.Context(), c.Volume.Name, "held", client.SnapshotResource{Held: new(false)}, client.ChangeFlags{}))
		}
		c.Must(c.Operator(1).DeleteSnapshot(t.Context(), c.Volume.Name, "held", client.ChangeFlags{}))
		time.Sleep(time.Second)
		if st := c.Status(0); st.Applied != st.Committed {
			t.Errorf("the trim still waits: %+v", st)
		}
		free.Store(50 * mib)
		c.AwaitHealthy(0, 1)
		c.WantVolume(make([]byte, c.Volume.Size), 0, 1)
	})
}

// A copy that was excluded for its full disk gets no records.
func TestReleaseAndRemovalReachACopyThatIsExcludedForItsFullDisk(t *testing.T) {
	var free atomic.Int64 // on c
	free.Store(1 << 40)
	servertest.InBubble(t, 3, func(o *server.Options) {
		if open := o.OpenJournal; o.ID.String() == "c" {
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.FreeBytes = func() (int64, error) { return free.Load(), nil }
				return open(j)
			}
		}
	}, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		op, cl := c.Operator(0), c.Connect(0, "db1")
		c.Must(op.Set(t.Context(), c.Volume.Name, client.SetRequest{OnDegraded: "majority"}))
		c.Must(op.PutSnapshot(t.Context(), c.Volume.Name, "held", client.SnapshotResource{Held: new(true)}, client.ChangeFlags{}))
		time.Sleep(time.Second)
		free.Store(1)
		time.Sleep(time.Minute)
		cl.Write(0, servertest.Noise(servertest.Seeded(t), 4096))
		c.Must(op.PatchSnapshot(t.Context(), c.Volume.Name, "held", client.SnapshotResource{Held: new(false)}, client.ChangeFlags{}))
		c.Must(op.DeleteSnapshot(t.Context(), c.Volume.Name, "held", client.ChangeFlags{}))
		if st, left := c.Status(2), c.Vol(2).PointInTime().Snapshots(); len(left) > 0 || st.Applied == c.Status(0).Applied {
			t.Errorf("c has applied record %d, and has the snapshots %+v", st.Applied, left)
		}
	})
}

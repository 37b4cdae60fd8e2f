package pointintime_test

import (
	"bytes"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
)

// wantOldContent compares a snapshot's content on server i, and returns it.
func wantOldContent(c *servertest.Cluster, i int, name string, want []byte) snapshot.Snapshot {
	c.T.Helper()
	var found snapshot.Snapshot
	c.Await(i, "has snapshot "+name, func(client.VolumeStatus) bool {
		for _, b := range c.Vol(i).PointInTime().Snapshots() {
			if b.Name == name {
				found = b
			}
		}
		return found.Name != ""
	})
	v, err := c.Vol(i).PointInTime().LookAt(c.T.Context(), found.Seq)
	if err != nil {
		c.T.Fatal(err)
	}
	defer v.Close()
	got := make([]byte, len(want))
	if err := v.ReadAt(got, 0); err != nil {
		c.T.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		c.T.Errorf("snapshot %s at %s is not what the volume held", name, c.Addrs[i].ID)
	}
	return found
}

func TestSnapshotIsTheSameOnAllServersAndOutlivesTheMaster(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		old := servertest.Noise(r, 256<<10)
		cl.Write(0, old)
		c.Snapshot(1, "before")
		for range 50 {
			cl.Write(int64(512*r.IntN(400)), servertest.Noise(r, 512*(1+r.IntN(40))))
		}
		at := wantOldContent(c, 0, "before", old)
		for _, i := range []int{1, 2} {
			if b := wantOldContent(c, i, "before", old); b.Seq != at.Seq || b.Time != at.Time || b.Size != at.Size {
				t.Errorf("server %s has %+v, server a %+v", c.Addrs[i].ID, b, at)
			}
		}
		c.Kill(0)
		if p, err := c.Promote(1, replica.Promote{OldMasterDead: true}); err != nil || !p.Allowed {
			t.Fatalf("promote: %+v, %v", p, err)
		}
		cl = c.Connect(1, "client")
		cl.Write(0, servertest.Noise(r, 128<<10))
		wantOldContent(c, 1, "before", old)
		c.Kill(2)
		c.Start(0, 2)
		c.AwaitHealthy(0, 1, 2)
		for i := range 3 {
			wantOldContent(c, i, "before", old)
		}
	})
}

// A resync changes the image by other means than records, so the server fetches its snapshots again. It takes
// the next one as the others do.
func TestResyncedServerGetsItsSnapshotsBack(t *testing.T) {
	servertest.InBubble(t, 3, servertest.Patient, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Keep = 1 << 20
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		old := servertest.Noise(r, 1<<20)
		cl.Write(0, old)
		c.AwaitHealthy(0, 1, 2)
		c.Snapshot(0, "early")
		wantOldContent(c, 2, "early", old)
		c.Kill(2)
		if err := c.Forget(0, "c", false); err != nil {
			t.Fatal(err)
		}
		for range 200 {
			cl.Write(int64(4096*r.IntN(200)), servertest.Noise(r, 64<<10))
		}
		c.Await(0, "trimmed", func(s client.VolumeStatus) bool { return s.FirstKept > 100 })
		c.Start(2)
		c.AwaitHealthy(0, 1, 2)
		if b := wantOldContent(c, 2, "early", old); b.Layer == 0 {
			t.Errorf("the snapshot outlived the resync: %+v", b)
		}
		wantOldContent(c, 0, "early", old)
		now := cl.Read(0, 1<<20)
		c.Snapshot(2, "late")
		cl.Write(0, old)
		for i := range 3 {
			wantOldContent(c, i, "late", now)
		}
	})
}

// Release 0.1 changes the image and keeps nothing. The state that it stores reveals that.
func TestSnapshotsAreDroppedIfAnOlderVersionChangedTheImage(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		r := servertest.Seeded(t)
		c.Start(0)
		old := servertest.Noise(r, 64<<10)
		c.Connect(0, "client").Write(0, old)
		c.Snapshot(0, "early")
		c.Stop(0, false)
		c.Start(0)
		wantOldContent(c, 0, "early", old)
		c.Stop(0, false)
		unsealed(c, 0)
		c.Start(0)
		if list := c.Vol(0).PointInTime().Snapshots(); len(list) != 0 {
			t.Errorf("there are snapshots: %+v", list)
		}
	})
}

// offline opens the volume's log of a server that is off.
func offline(c *servertest.Cluster, i int, do func(*journal.Log)) {
	c.T.Helper()
	o := c.Options(i)
	j, err := o.OpenJournal(journal.Options{Dir: datadir.JournalDir(o.DataDir)})
	if err != nil {
		c.T.Fatal(err)
	}
	logs, err := servertest.LogsByName(j)
	if err != nil {
		c.T.Fatal(err)
	}
	do(logs[c.Volume.Name])
	if err := j.Close(); err != nil {
		c.T.Fatal(err)
	}
}

// unsealed stores a volume's small state as 0.1 did: without its seal. The server is off.
func unsealed(c *servertest.Cluster, i int) {
	c.T.Helper()
	offline(c, i, func(log *journal.Log) {
		hard, _, err := datadir.LoadHard(log)
		if err != nil {
			c.T.Fatal(err)
		}
		hard.Lease++ // it is another one
		p, err := log.Write(journal.Batch{Meta: datadir.MetaOps(&saved.Store{Hard: &hard})[:1]})
		if err == nil {
			err = p.Wait()
		}
		if err != nil {
			c.T.Fatal(err)
		}
	})
}

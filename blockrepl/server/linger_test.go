package server_test

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// lingering returns two servers and a client whose writes gather before they are applied.
func lingering(t *testing.T) (*cluster, *servertest.Conn) {
	c := newMemCluster(t, 2, nil)
	c.Start(0, 1)
	c.AwaitHealthy(0, 1)
	cl := c.Connect(0, "client")
	cl.Write(0, []byte("first"))
	time.Sleep(time.Minute)
	cl.Write(0, []byte("second"))
	synctest.Wait()
	if v := c.Vol(0); v.Applier.Applied() == v.State().Committed {
		t.Fatal("the master applied a write at once, although nobody reads")
	}
	return c, cl
}

// A file system rewrites the last block of its journal all the time.
func TestVerifyComparesABlockThatChangesOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, cl := lingering(t)
		ctx, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		writer.Go(func() {
			for n := byte(1); ctx.Err() == nil; n++ {
				cl.Write(0, bytes.Repeat([]byte{n, 1}, 2048))
				time.Sleep(5 * time.Millisecond)
			}
		})
		defer writer.Wait()
		defer stop()
		time.Sleep(time.Second)
		if rep := c.verify(1, false); rep.DifferentBytes != 0 || rep.ComparedBytes != servertest.VolumeSize {
			t.Errorf("equal images: %+v", rep)
		}
	})
}

// The image of a server that was stopped gracefully serves as a backup.
func TestStoppedSlaveHasAppliedEveryAnsweredWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := lingering(t)
		slave, want := c.Vol(1), c.Vol(0).State().Committed
		c.Stop(1, true)
		if got := slave.Applier.Applied(); got < want {
			t.Errorf("the image holds number %d, want %d", got, want)
		}
	})
}

// wantFewBatchesAfterSnapshot takes a snapshot by way of one server, and then counts the batches in which each server
// applies a write every millisecond. Each batch syncs its old contents.
func wantFewBatchesAfterSnapshot(t *testing.T, via int) {
	const writes, batchesMax = 200, 20
	synctest.Test(t, func(t *testing.T) {
		c, cl := lingering(t)
		c.Must(c.Operator(via).Snapshot(t.Context(), c.Vol(via).Name(), client.SnapshotRequest{Name: "s"}))
		batchEnds := []map[record.Seq]bool{{}, {}}
		for block := range int64(writes) {
			cl.Write(block*4096, bytes.Repeat([]byte{1, 2}, 2048))
			synctest.Sleep(time.Millisecond)
			for i, ends := range batchEnds {
				ends[c.Vol(i).Applier.Applied()] = true
			}
		}
		for i, ends := range batchEnds {
			if got := len(ends); got < 2 || got > batchesMax {
				t.Errorf("server %d applied %d writes in %d batches, want 2 to %d", i, writes, got, batchesMax)
			}
		}
	})
}

// Bug: the command lists the snapshots, after which each slave applied every write by itself for five seconds.
func TestWritesGatherAfterASnapshot(t *testing.T) { wantFewBatchesAfterSnapshot(t, 0) }

// Bug: a slave took the command's check for a client's read, and expected more reads.
func TestWritesGatherAfterASnapshotByWayOfASlave(t *testing.T) { wantFewBatchesAfterSnapshot(t, 1) }

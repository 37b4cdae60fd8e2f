package server_test

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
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

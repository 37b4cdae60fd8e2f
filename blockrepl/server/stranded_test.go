package server_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: a full master handed over and was excluded, but kept its clients, whose writes never completed there.
func TestFullMasterDismissesItsClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		free.Store(1 << 40)
		c := newDiskCluster(t, 3, func(o *Options) {
			if o.ID == record.MustServerID("a") {
				o.Files = scarce{free: &free}
			}
		})
		c.Volume.OnDegraded = roster.Majority
		c.Start(0, 1, 2)
		writer, stale := c.Connect(0, "client"), c.ConnectAs(0, volume.ClientInfo{StaleOK: true})
		writer.Write(0, []byte("one"))
		c.AwaitHealthy(0, 1, 2)

		free.Store(1 << 20)
		c.Await(0, "out of space", func(s VolumeStatus) bool { return s.State == StateSuspended })
		began := time.Now()
		err := <-writer.Begin(volume.OpWrite, 0, []byte("two"), 0)
		if took, most := time.Since(began), c.Options(0).PeerTimeout*3/2; !errors.Is(err, volume.ErrAborted) || took > most {
			t.Fatalf("the write ended with %v after %v, want ErrAborted within %v", err, took, most)
		}
		if _, err := c.Vol(0).Connect(t.Context(), volume.ClientInfo{Identity: "client"}); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("a new connection got %v, want ErrAborted", err)
		}
		stale.WantRead(0, []byte("one"))
		c.Connect(1, "client").Write(0, []byte("new"))

		free.Store(1 << 40)
		c.AwaitHealthy(0, 1, 2)
		c.Connect(0, "client").WantRead(0, []byte("new"))
	})
}

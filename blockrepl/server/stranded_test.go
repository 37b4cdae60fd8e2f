package server

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Bug: a full master handed over and was excluded, but kept its clients, whose writes never completed there.
func TestFullMasterDismissesItsClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Int64
		free.Store(1 << 40)
		c := newDiskCluster(t, 3, func(o *Options) {
			if o.ID == mustID("a") {
				o.Files = scarce{free: &free}
			}
		})
		c.volume.OnDegraded = roster.Majority
		c.start(0, 1, 2)
		writer, stale := c.connect(0, "client"), c.connectAs(0, volume.ClientInfo{StaleOK: true})
		writer.write(0, []byte("one"))
		c.awaitHealthy(0, 1, 2)

		free.Store(1 << 20)
		c.await(0, "out of space", func(s VolumeStatus) bool { return s.State == StateSuspended })
		began := time.Now()
		err := <-writer.begin(volume.OpWrite, 0, []byte("two"), 0)
		if took, most := time.Since(began), c.options(0).PeerTimeout*3/2; !errors.Is(err, volume.ErrAborted) || took > most {
			t.Fatalf("the write ended with %v after %v, want ErrAborted within %v", err, took, most)
		}
		if _, err := c.vol(0).Connect(t.Context(), volume.ClientInfo{Identity: "client"}); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("a new connection got %v, want ErrAborted", err)
		}
		stale.wantRead(0, []byte("one"))
		c.connect(1, "client").write(0, []byte("new"))

		free.Store(1 << 40)
		c.awaitHealthy(0, 1, 2)
		c.connect(0, "client").wantRead(0, []byte("new"))
	})
}

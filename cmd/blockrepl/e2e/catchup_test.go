package e2e

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// fill sends n writes of size bytes to the offsets that at returns, 64 at a time.
func fill(t *testing.T, s *server, n, size int, at func(i int) int64, rng *rand.Rand) {
	t.Helper()
	c, err := dial(s, "client=filler&takeover")
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	c.deadline(2 * time.Minute)
	const atOnce = 64
	for i := 0; i < n; {
		var requests []nbdtest.Request
		for ; i < n && len(requests) < atOnce; i++ {
			p := make([]byte, size)
			for j := 0; j+8 <= size; j += 8 {
				v := rng.Uint64()
				for k := range 8 {
					p[j+k] = byte(v >> (8 * k))
				}
			}
			requests = append(requests, nbdtest.Request{Cmd: cmdWrite, Off: uint64(at(i)), Data: p})
		}
		if _, err := c.Send(requests...); err != nil {
			t.Fatal(err)
		}
		for range requests {
			rep, err := c.Recv()
			if err != nil || rep.Errno != 0 {
				t.Fatalf("write %d of %d: %v, %+v", i, n, err, rep)
			}
		}
	}
}

// awaitInSync waits until the master says that the peer is in sync again.
func (c *cluster) awaitInSync(m *server, id string, within time.Duration) *client.VolumeStatus {
	c.t.Helper()
	return c.awaitVolume(m, within, id+" in sync", func(v *client.VolumeStatus) bool {
		p := peerOf(v, id)
		return p.InSync && p.State == "live" && p.LagRecords == 0
	})
}

// awaitDropped waits until the master continues without the peer.
func (c *cluster) awaitDropped(m *server, id string) {
	c.t.Helper()
	c.awaitVolume(m, soon, id+" left the in-sync set", func(v *client.VolumeStatus) bool { return !peerOf(v, id).InSync })
}

// TestResyncResumesAfterEitherEndIsKilled kills slave and master during a resync.
func TestResyncResumesAfterEitherEndIsKilled(t *testing.T) {
	rng := newRand(t)
	size := short(256, 128)
	c := startCluster(t, setup{size: fmt.Sprintf("%dMiB", size), keep: "64MiB", onDegraded: "continue"})
	m := c.master()
	away := c.slave()
	away.kill()
	c.awaitDropped(m, away.id)
	const chunk = 256 << 10
	fill(t, m, size<<20/chunk, chunk, func(i int) int64 { return int64(i) * chunk }, rng)
	for _, victim := range []*server{away, m} {
		if !away.running() {
			away.start()
		}
		c.awaitVolume(away, soon, "resyncing, or done", func(v *client.VolumeStatus) bool {
			return v.State == client.StateResyncing && v.Resync != nil && v.Resync.DoneBytes > 0 || v.State == client.StateHealthy
		})
		victim.kill()
		victim.start()
	}
	c.awaitHealthyWithin(2 * time.Minute)
	c.finish()
}

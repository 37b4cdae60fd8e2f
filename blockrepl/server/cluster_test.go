package server_test

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// cluster is a servertest.Cluster to which these tests add their own steps.
type cluster struct{ *servertest.Cluster }

// watched wraps a cluster. These tests watch servers start, so Start must not wait for them.
func watched(c *servertest.Cluster) *cluster {
	c.Hasty = true
	return &cluster{c}
}

func newCluster(t *testing.T, n int, change func(*Options)) *cluster {
	return watched(servertest.NewCluster(t, n, change))
}

func newMemCluster(t *testing.T, n int, change func(*Options)) *cluster {
	return watched(servertest.NewMemCluster(t, n, change))
}

func newDiskCluster(t *testing.T, n int, change func(*Options)) *cluster {
	return watched(servertest.NewDiskCluster(t, n, change))
}

func memCluster(t *testing.T, n int, change func(*Options)) (*cluster, []*vfs.MemFS) {
	c, disks := servertest.MemCluster(t, n, change)
	return watched(c), disks
}

func inBubble(t *testing.T, n int, change func(*Options), f func(t *testing.T, c *cluster)) {
	servertest.InBubble(t, n, change, func(t *testing.T, c *servertest.Cluster) { f(t, watched(c)) })
}

// Nearly every test here asks for these.
type VolumeStatus = client.VolumeStatus

const (
	StateHealthy   = client.StateHealthy
	StateDegraded  = client.StateDegraded
	StateSuspended = client.StateSuspended
	StateDiverged  = client.StateDiverged
	StateFailed    = client.StateFailed
)

// text returns n bytes that compress.
func text(r *rand.Rand, n int) []byte {
	return bytes.Repeat([]byte{byte(r.Uint32()), 'a', 'b', 'c'}, n/4+1)[:n]
}

// startLinked starts servers in a bubble, and waits until their links have settled. Two servers that dial each other replace their
// first link, and a command that was forwarded on that link loses its reply.
func (c *cluster) startLinked(which ...int) {
	c.Start(which...)
	synctest.Wait()
}

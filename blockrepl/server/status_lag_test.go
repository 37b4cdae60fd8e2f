package server_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// Bug: the lag in seconds was the time since the last contact. It showed 3 s both after an idle day and for a
// slave that was an hour behind.
func TestLagIsTheAgeOfTheOldestMissingRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var later atomic.Int64
		c := newMemCluster(t, 2, func(o *Options) {
			o.Wall = func() time.Time { return time.Now().Add(time.Duration(later.Load())) }
		})
		c.Volume.OnDegraded = roster.Continue
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		conn := c.Connect(0, "client")
		conn.Write(0, servertest.Noise(servertest.Seeded(t), 4096))
		c.AwaitHealthy(0, 1)
		c.Kill(1)
		pass := func(d time.Duration) {
			later.Add(int64(d))
			c.Servers[0].Wall() // notices the jump, which counts once no peer has contradicted it
			synctest.Wait()
		}
		pass(24 * time.Hour) // while nothing is written
		conn.Write(0, servertest.Noise(servertest.Seeded(t), 4096))
		c.Await(0, "continuing without b", func(s VolumeStatus) bool { return s.State == StateDegraded })
		lag := func(what string, least time.Duration) {
			t.Helper()
			st := c.Await(0, what, func(s VolumeStatus) bool { return s.Peers[0].LagRecords > 0 && s.Committed == s.Last })
			if got := time.Duration(st.Peers[0].LagSeconds * float64(time.Second)); got < least || got > least+servertest.Timeout {
				t.Errorf("%s: b lacks %d records, the oldest of %v ago; want %v", what, st.Peers[0].LagRecords, got, least)
			}
		}
		lag("a write behind", 0)
		pass(time.Hour)
		conn.Write(0, servertest.Noise(servertest.Seeded(t), 4096))
		lag("an hour later, with another write", time.Hour)
		c.Kill(0)
		c.Start(0)
		lag("after a restart of the master", time.Hour)
	})
}

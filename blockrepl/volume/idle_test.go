package volume_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
)

// Writes are admitted by the last check of the free space, so that check must not doze while clients write.
func TestSpaceIsCheckedLessOftenOnlyWhileAllVolumesAreQuiescent(t *testing.T) {
	twoVolumes := func(o *server.Options) {
		second := o.Volumes[0]
		second.Name = "second"
		o.Volumes, o.QuiescentSweeps = append(o.Volumes, second), 1
	}
	servertest.InBubble(t, 2, twoVolumes, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		cl := c.Connect(0, "client")
		// longestPause watches the slave's job for a second of the bubble's time.
		longestPause := func() (seconds float64) {
			for range 20 {
				synctest.Wait()
				jobs := c.Servers[1].Host().Jobs.List(true)
				seconds = max(seconds, jobs[slices.IndexFunc(jobs, func(j client.Job) bool { return j.Kind == "watch space" })].NextTrySeconds)
				time.Sleep(50 * time.Millisecond)
			}
			return seconds
		}
		c.Await(1, "dozing", func(client.VolumeStatus) bool { return longestPause() > space.Every.Seconds() })
		cl.Write(0, []byte("x"))
		if pause := longestPause(); pause > space.Every.Seconds() {
			t.Errorf("after a write the next check is up to %v s away", pause)
		}
	})
}

func TestSlaveInfersClientsFromRecentWrites(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		want := func(when string, i int, used bool) {
			t.Helper()
			if got := c.Servers[i].Host().Peers()[0].MayHaveClients(); got != used {
				t.Errorf("%s, server %d assumes clients: %v, want %v", when, i, got, used)
			}
		}
		want("before any write", 1, false)
		c.Connect(0, "client").Write(0, []byte("x"))
		want("after a write", 1, true)
		time.Sleep(time.Minute)
		want("a minute later", 1, false)
		want("with an idle connection", 0, true)
	})
}

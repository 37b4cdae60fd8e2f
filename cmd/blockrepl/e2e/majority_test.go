package e2e

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// With on_degraded = majority, clients continue without an operator although the master hangs, a slave dies,
// and the next master dies.
func TestMajorityReplacesServersWithoutACommand(t *testing.T) {
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", peerTimeout: 500 * time.Millisecond})
	rng := newRand(t)
	l := startLoad(t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 8, reads: 2, only: "db", wait: hungWait}, c.servers...)
	l.awaitWrites(c, 50, soon)

	hung := c.master()
	began := time.Now()
	hung.signal(syscall.SIGSTOP)
	l.moveTo(c.others(hung)...) // as `attach` does when a server does not answer
	next := c.awaitMasterBut(hung)
	l.awaitWrites(c, 100, soon)
	t.Logf("the master hangs; 100 more writes after %v", time.Since(began).Round(time.Millisecond))
	wantExit(t, next.command("status"), 4, "degraded", hung.id+" is not in sync")
	hung.signal(syscall.SIGCONT)
	l.moveTo(c.servers...)
	c.awaitHealthy()

	away := c.others(next)[0]
	away.kill()
	c.awaitVolume(next, soon, "goes on without "+away.id, func(v *client.VolumeStatus) bool { return !slices.Contains(v.InSync, away.id) })
	l.awaitWrites(c, 100, soon)
	away.start()
	c.awaitHealthy()

	began = time.Now()
	next.kill()
	c.awaitMasterBut(next)
	l.awaitWrites(c, 100, soon)
	t.Logf("the master is killed; 100 more writes after %v", time.Since(began).Round(time.Millisecond))
	next.start()
	c.ended(l)
}

// awaitMasterBut waits until another server than old leads the volume.
func (c *cluster) awaitMasterBut(old *server) (leads *server) {
	c.t.Helper()
	c.await(soon, "another master than "+old.id, func() (bool, string) {
		var last string
		for _, s := range c.others(old) {
			v, err := s.volume()
			if err == nil && v.Role == "master" {
				leads = s
				return true, ""
			}
			if last = "it does not answer"; err == nil {
				last = summary(v)
			}
		}
		return false, last
	})
	return leads
}

package e2e

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// TestVolumesAreKeptBesideThePreviousRelease stays in the middle of an upgrade, with a and d on the previous release, and
// b and c on this one. A client checks its reads throughout. Last, the upgrade is undone.
func TestVolumesAreKeptBesideThePreviousRelease(t *testing.T) {
	previous := releasedProgram(t, previousCommit)
	c := startCluster(t, setup{program: previous, servers: []string{"a", "b", "c", "d"}, size: "16MiB", onDegraded: "majority"})
	a, b, d := c.server("a"), c.server("b"), c.server("d")
	wantExit(t, a.ownCommand("volume", "create", "small", "4MiB", "--servers", "a,b,c", "--heal-after", "1h"), 0)
	rng := newRand(t)
	l := startLoad(t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 4, reads: 2, only: "db", wait: 10 * time.Second}, c.servers...)
	awaitGoodStatus := func() {
		t.Helper()
		l.awaitWrites(c, 50, soon)
		for _, s := range c.servers {
			c.await(soon, "the status at "+s.id+" is good", func() (bool, string) {
				out := s.ownCommand("status")
				return out.code == 0, out.String()
			})
		}
	}
	install := func(s *server, program string) {
		t.Helper()
		s.stop(syscall.SIGTERM)
		s.program = program
		s.start()
		c.awaitHealthy()
		awaitGoodStatus()
	}
	install(b, "")
	install(c.server("c"), "")

	t.Log("each release promotes a server of the other")
	for _, p := range []struct{ at, master *server }{{b, d}, {a, b}, {b, a}} {
		wantExit(t, p.at.ownCommand("volume", "promote", volumeName, "--server", p.master.id), 0)
		c.awaitWhole(p.master)
		awaitGoodStatus()
	}

	t.Log("a master of each release dies")
	for _, s := range []*server{a, b} {
		wantExit(t, b.ownCommand("volume", "promote", volumeName, "--server", s.id), 0)
		c.awaitWhole(s)
		s.kill()
		l.awaitWrites(c, 50, soon)
		s.start()
		c.awaitHealthy()
		awaitGoodStatus()
	}

	t.Log("a lost copy is replaced, on a server of each release")
	for _, lost := range []*server{c.server("c"), a} {
		lost.kill()
		c.await(soon, "the heal begins", func() (bool, string) {
			out := b.ownCommand("server", "heal", lost.id, "--no-wait")
			return out.code == 0, out.String()
		})
		c.await(2*time.Minute, "the volume has three copies without "+lost.id, func() (bool, string) {
			v, err := b.volumeNamed("small")
			if err != nil {
				return false, err.Error()
			}
			return v.State == client.StateHealthy && len(v.InSync) == 3 && !slices.Contains(v.Members, lost.id), summary(v)
		})
		lost.start()
		c.awaitHealthy()
	}

	t.Log("each release's command works at a server of the other")
	wantExit(t, cliOf(t, previous, "snapshot", "create", "small@old", "--admin", b.admin), 0)
	wantExit(t, d.command("snapshot", "create", "small@new"), 0)

	install(b, previous)
	install(c.server("c"), previous)
	c.ended(l)
}

func TestPreviousReleaseRefusesTheDataOfAnUpgradedCluster(t *testing.T) {
	c := startCluster(t, setup{servers: []string{"a"}, size: "16MiB"})
	a := c.server("a")
	wantExit(t, a.command("status"), 0)
	a.stop(syscall.SIGTERM)
	out := cliOf(t, releasedProgram(t, previousCommit), "serve", "--config", a.conf)
	if out.code != 1 || !strings.Contains(out.stderr, "directory has version 3") {
		t.Errorf("the previous release does not refuse the data: %v", out)
	}
}

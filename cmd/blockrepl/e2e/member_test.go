package e2e

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// leave exempts a server from the final comparison. It keeps running until the test ends.
func (c *cluster) leave(s *server) {
	c.servers = c.others(s)
	c.t.Cleanup(func() {
		if s.running() {
			s.kill()
		}
	})
}

// rewrite regenerates a server's configuration file.
func (c *cluster) rewrite(s *server) {
	c.t.Helper()
	if err := os.WriteFile(s.conf, []byte(c.toml(s)), 0o644); err != nil {
		c.t.Fatal(err)
	}
}

// TestTwoCopiesAndAWitnessFailOver: whichever of the three is killed or hangs, clients continue
// without a command.
func TestTwoCopiesAndAWitnessFailOver(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{servers: []string{"a", "b"}, witness: "w", size: "16MiB", onDegraded: "majority", peerTimeout: 500 * time.Millisecond})
	w := c.server("w")
	if _, err := os.Stat(w.image()); err == nil {
		t.Error("the witness has an image")
	}
	mustDial(t, w, "readonly").close() // as a door
	c.continuesWithoutEach(w, killing("is killed"), freezing("hangs"))
}

// TestTwoCopiesAndAWitnessSurviveOneIsolation: nor do clients wait for a command when one of
// the three is cut off from the others and from them.
func TestTwoCopiesAndAWitnessSurviveOneIsolation(t *testing.T) {
	n := newNetwork(t, "a", "b", "w")
	c := startCluster(t, n.holding(setup{servers: []string{"a", "b"}, witness: "w", size: "16MiB", onDegraded: "majority", peerTimeout: 500 * time.Millisecond}))
	c.continuesWithoutEach(c.server("w"), n.unplugging("is isolated"))
}

// continuesWithoutEach upsets the witness, the master and both copies in turn, while a client writes
// and verifies what it reads.
func (c *cluster) continuesWithoutEach(w *server, upsets ...upset) {
	c.t.Helper()
	rng := newRand(c.t)
	copies := c.others(w)
	l := startLoad(c.t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 8, reads: 2, only: "db", wait: hungWait}, copies...)
	l.awaitWrites(c, 50, soon)
	for _, u := range upsets {
		for _, victim := range []*server{w, c.master(), copies[0], copies[1]} {
			began := time.Now()
			u.begin(victim)
			if victim != w {
				l.moveTo(slices.DeleteFunc(slices.Clone(copies), func(s *server) bool { return s == victim })...)
			}
			l.awaitWrites(c, 100, soon)
			c.t.Logf("%s %s: 100 more writes after %v", victim.id, u.what, time.Since(began).Round(time.Millisecond))
			u.over(victim)
			l.moveTo(copies...)
			c.awaitHealthy()
			c.awaitWhole(c.master())
		}
	}
	c.leave(w)
	c.ended(l)
}

// TestServersOfAVolumeChangeUnderLoad: a fourth server is added that the others learn of by a
// reload, the first one removed, and a dead one replaced, while clients write.
func TestServersOfAVolumeChangeUnderLoad(t *testing.T) {
	t.Parallel()
	c := newCluster(t, setup{servers: []string{"a", "b", "c", "d"}, size: "16MiB", onDegraded: "majority"})
	d := c.server("d")
	all := c.servers
	c.servers, c.setup.servers = c.others(d), []string{"a", "b", "c"}
	for _, s := range c.servers {
		c.rewrite(s) // without d
		s.start()
	}
	c.awaitHealthy()
	c.awaitDirectories()
	rng := newRand(t)
	l := startLoad(t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 8, reads: 2, only: "db", wait: 10 * time.Second}, c.servers[1:]...)
	l.awaitWrites(c, 50, soon)

	wantExit(t, c.master().command("volume", "member", "add", volumeName, "d"), 3, "[[server]]")
	c.servers = all
	for _, s := range c.others(d) {
		c.rewrite(s) // with d's address
		c.reload(s)
	}
	d.start()
	c.await(soon, "add d", func() (bool, string) {
		o := c.master().command("volume", "member", "add", volumeName, "d")
		return o.code == 0, o.String()
	})
	c.awaitHealthy()
	c.awaitWhole(c.master())
	l.awaitWrites(c, 50, soon)

	a, b := c.server("a"), c.server("b")
	c.promote(b)
	c.awaitVolume(b, soon, "leads", func(v *client.VolumeStatus) bool { return v.Role == "master" && v.State != client.StateSuspended })
	wantExit(t, b.command("volume", "member", "remove", volumeName, "a", "--dry-run"), 0, "would")
	a.kill() // it learns of its removal when it returns
	wantExit(t, b.command("volume", "member", "remove", volumeName, "a"), 0, "is removed")
	l.awaitWrites(c, 50, soon)
	a.start()
	// If the directory tells it first, it sets its copy aside at once. If a member does, it keeps the copy for a while.
	c.await(soon, "a to learn of its removal", func() (bool, string) {
		st, err := adminOf(t, a).Status(t.Context())
		v := st.Volume(volumeName)
		return err == nil && (v == nil || strings.Contains(v.Reason, "no longer one of the volume's servers")), fmt.Sprint(v, err)
	})
	if o := a.command("volume", "promote", volumeName, "--accept-loss"); o.code == 0 || !regexp.MustCompile("no longer|has no volume").MatchString(o.String()) {
		t.Fatalf("the promotion of a former member: %s", o)
	}
	mustDial(t, a, "readonly").close() // as a door
	c.leave(a)
	wantExit(t, b.command("volume", "member", "list", volumeName), 0, "b", "c", "d")
	a.kill()

	dead := c.server("c")
	dead.kill()
	if err := os.RemoveAll(dead.dir); err != nil {
		t.Fatal(err)
	}
	l.awaitWrites(c, 50, soon)
	dead.start()
	c.awaitHealthy()
	c.awaitWhole(c.master())

	// The saved membership overrides the files after a restart.
	for _, s := range c.servers {
		s.stop(syscall.SIGTERM)
		s.start()
		c.awaitHealthy()
		c.awaitWhole(c.master())
	}
	if v, err := d.volume(); err != nil || strings.Join(v.Members, " ") != "b c d" {
		t.Errorf("the volume's servers are %v, %v", v, err)
	}
	c.ended(l)
}

// TestWitnessBecomesACopy, without a restart, and an asynchronous copy is never waited for.
func TestWitnessBecomesACopy(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{servers: []string{"a", "b"}, witness: "w", async: "far", size: "16MiB", onDegraded: "majority"})
	w, far := c.server("w"), c.server("far")
	rng := newRand(t)
	l := startLoad(t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 8, reads: 2, only: "db", wait: 10 * time.Second}, c.server("a"), c.server("b"))
	l.awaitWrites(c, 50, soon)
	far.signal(syscall.SIGSTOP)
	l.awaitWrites(c, 200, soon)
	far.signal(syscall.SIGCONT)
	m := c.master()
	c.awaitVolume(m, soon, "the far copy follows again", func(v *client.VolumeStatus) bool {
		p := peerOf(v, "far")
		return p.State == "live" && !p.InSync && p.Role == client.RoleAsync
	})
	w.stop(syscall.SIGTERM) // forces it to load its saved state
	w.start()
	c.awaitVolume(m, soon, "the witness answers", func(v *client.VolumeStatus) bool { return v.Votes.Answer == 3 })
	// Bugs: the first waited for its time-out, and the witness continued to name a size that was no longer so.
	wantExit(t, w.command("volume", "resize", volumeName, "32MiB"), 0, volumeName+" has 32MiB")
	if v, err := w.volume(); err != nil || v.SizeBytes != 0 {
		t.Errorf("the witness says that the volume has %d bytes, %v", v.SizeBytes, err)
	}
	wantExit(t, m.command("volume", "member", "add", volumeName, map[string]string{"a": "b", "b": "a"}[m.id], "--witness"), 3, "--yes") // it left one copy
	wantExit(t, m.command("volume", "member", "add", volumeName, "w"), 0, "w is a copy")
	c.awaitVolume(m, soon, "w is in sync", func(v *client.VolumeStatus) bool { return peerOf(v, "w").InSync })
	l.awaitWrites(c, 50, soon)
	w.kill()
	w.start()
	c.awaitVolume(c.master(), soon, "w is in sync after a restart", func(v *client.VolumeStatus) bool { return peerOf(v, "w").InSync })
	c.ended(l)
}

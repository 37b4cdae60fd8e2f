package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// TestServersAreUpgradedTogether upgrades all servers under load, as docs/servers/upgrade.md describes for a release
// before the previous one.
func TestServersAreUpgradedTogether(t *testing.T) {
	old := releasedProgram(t, refusedCommit)
	c := newCluster(t, setup{onDegraded: "majority"})
	for _, s := range c.servers {
		s.program = old
		s.start()
	}
	c.awaitHealthy()
	rng := newRand(t)
	l := startLoad(t, newHistory(rng, killBlocks), rng, loadSetup{clients: 1, depth: 8, reads: 2, only: "db", wait: 10 * time.Second}, c.servers...)
	l.awaitWrites(c, 50, soon)

	// A single upgraded server cannot join, and logs the reason.
	first := c.slave()
	first.stop(syscall.SIGTERM)
	first.program = program
	first.start()
	c.await(soon, "the new version names the other one", func() (bool, string) {
		text := first.tail(50)
		return strings.Contains(text, "0.6.0 first"), text
	})
	l.awaitWrites(c, 50, soon)

	began := time.Now()
	for _, s := range c.others(first) {
		s.stop(syscall.SIGTERM)
		s.program = program
	}
	for _, s := range c.others(first) {
		s.start()
	}
	l.awaitWrites(c, 50, soon)
	t.Logf("clients continue %v after the first server of the old version was stopped", time.Since(began).Round(time.Millisecond))
	c.awaitHealthy()
	c.awaitWhole(c.master())
	c.ended(l)
}

const (
	// previousCommit is release 0.6.0, beside which this program runs during an upgrade.
	previousCommit = "cb4167079"
	// refusedCommit is release 0.5.0, the newest one beside which this program does not run.
	refusedCommit = "a2007947"
)

// `make released` runs this test to fill the build cache for the others.
func TestCommitsAreTheirReleases(t *testing.T) {
	for commit, release := range map[string]string{previousCommit: wire.PreviousRelease, refusedCommit: "0.5.0"} {
		if got := tool(t, releasedProgram(t, commit), "version"); !strings.HasPrefix(got, "blockrepl "+release) {
			t.Errorf("%s is %q, want %s", commit, got, release)
		}
	}
}

func hasCommit(commit string) bool {
	return exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() == nil
}

// releasedProgram builds a commit from the project's history.
func releasedProgram(t *testing.T, commit string) string {
	t.Helper()
	if !hasCommit(commit) {
		lacks(t, "the commit "+commit+" in this copy of the source")
	}
	dir := t.TempDir()
	tool(t, "sh", "-c", "git -C \"$(git rev-parse --show-toplevel)\" archive "+commit+" | tar -x -C "+dir)
	build := exec.Command("go", "build", "-trimpath", "-ldflags=-s -w", "-o", filepath.Join(dir, "released"), "./cmd/blockrepl") // cacheable across directories
	build.Dir, build.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", commit, err, out)
	}
	return filepath.Join(dir, "released")
}

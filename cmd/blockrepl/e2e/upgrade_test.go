package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// previousCommit is the release beside which this program runs during an upgrade.
const previousCommit = "545554410"

// `make released` runs this test to fill the build cache for the others.
func TestCommitIsThePreviousRelease(t *testing.T) {
	if got := tool(t, releasedProgram(t, previousCommit), "version"); !strings.HasPrefix(got, "blockrepl "+wire.PreviousRelease) {
		t.Errorf("%s is %q, want %s", previousCommit, got, wire.PreviousRelease)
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

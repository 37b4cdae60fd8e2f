package commands

import (
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
)

// The manual tests the archive's settings before the reload that applies them.
func TestArchiveIsTriedWhileTheServerRuns(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	file, store := c.servers["a"].conf, t.TempDir()
	c.write(file, append(cmdtest.ReadFile(t, file), "[archive]\nurl = \"file://"+store+"\"\n"...))
	c.do("a", "check --online --config "+file, term.ExitOK, "takes objects")
	if err := os.RemoveAll(store); err != nil {
		t.Fatal(err)
	}
	c.write(store, nil)
	c.do("a", "check --online --config "+file, term.ExitUsage, "archive: ")
}

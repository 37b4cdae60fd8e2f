package commands

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

func TestSetAndStatusWarnOfATagThatNoDiskHas(t *testing.T) {
	c := newCertified(t, "a", setupValid)
	c.start("a")
	runUntil(t, "healthy", "volume", "list", "--admin", c.servers["a"].admin)
	const warning = "no disk has the tag SSD"
	c.do("a", "set vol0 tags=SSD", term.ExitOK, warning, "blockrepl set vol0 tags=")
	c.do("a", "status", term.ExitOK, warning)
	c.do("a", "status vol0", term.ExitOK, warning)
	c.do("a", "set vol0 tags=off apart=rack", term.ExitOK, "no server has the label rack")
	if out := c.do("a", "set vol0 apart=off", term.ExitOK) + c.do("a", "status", term.ExitOK); strings.Contains(out, "lost copy") {
		t.Errorf("the warning stays: %s", out)
	}
}

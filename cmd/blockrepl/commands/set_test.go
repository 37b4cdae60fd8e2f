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
	c.do("a", "set vol0 tags=SSD", term.ExitOK, warning, "blockrepl volume set vol0 tags=")
	c.do("a", "status", term.ExitOK, warning)
	c.do("a", "status vol0", term.ExitOK, warning)
	c.do("a", "set vol0 tags=off apart=rack", term.ExitOK, "no server has the label rack")
	if out := c.do("a", "set vol0 apart=off", term.ExitOK) + c.do("a", "status", term.ExitOK); strings.Contains(out, "lost copy") {
		t.Errorf("the warning stays: %s", out)
	}
}

func TestCommandsTakeOptionsAsTypedAndWarnOfSlips(t *testing.T) {
	c := newCertified(t, "a", setupValid)
	c.start("a")
	runUntil(t, "healthy", "volume", "list", "--admin", c.servers["a"].admin)
	c.do("a", "volume create db 1M --history 1w --bookmarks daily=7 --scrub_every 1m --iops 2k --label shop --tag off", term.ExitOK, "warning: scrub_every=1m is read as 1 minute")
	c.do("a", "volume set db iops=0 snapshots=hourly:24, daily:7 --dry-run", term.ExitOK, "db would have:", "snapshots hourly:24,daily:7", "iops off")
	c.do("a", "volume set db bandwidth=100Mb", term.ExitOK, "for bits type 100Mbit", "history 7d, snapshots daily:7, scrub_every 1m", "iops 2000", "label shop")
	c.do("a", "snapshot create db@gold", term.ExitOK)
	c.do("a", "volume clone db@gold test --iops OFF --history 1d12h --scrub-every never", term.ExitOK)
	c.do("a", "volume set test keep=1g", term.ExitOK, "keep 1GiB, history 36h, scrub_every off, follow master, bandwidth 100000256B/s")
	c.do("a", "volume set db copies=2", term.ExitUsage, "blockrepl volume member")
	c.do("a", "volume create more 1M --servers a --copies 1", term.ExitUsage, "either name the servers")
}

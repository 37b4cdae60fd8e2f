package commands

import (
	"bytes"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/authority"
)

func TestSetAndStatusWarnOfATagThatNoDiskHas(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	runUntil(t, "healthy", "volume", "list", "--admin", c.servers["a"].admin)
	const warning = "no disk has the tag SSD"
	c.do("a", "volume set vol0 tags=SSD", term.ExitOK, warning, "blockrepl volume set vol0 tags=")
	c.do("a", "status", term.ExitOK, warning)
	c.do("a", "status vol0", term.ExitOK, warning)
	c.do("a", "volume set vol0 tags=off apart=rack", term.ExitOK, "no server has the label rack")
	if out := c.do("a", "volume set vol0 apart=off", term.ExitOK) + c.do("a", "status", term.ExitOK); strings.Contains(out, "lost copy") {
		t.Errorf("the warning stays: %s", out)
	}
}

func TestCommandsTakeOptionsAsTypedAndWarnOfSlips(t *testing.T) {
	c := newCertified(t, "a", authority.Validity)
	c.start("a")
	runUntil(t, "healthy", "volume", "list", "--admin", c.servers["a"].admin)
	c.do("a", "volume create db 1M --history 1w --bookmarks daily=7 --scrub_every 1m --iops 2k --label shop --tag off", term.ExitOK, "warning: scrub_every=1m is read as 1 minute")
	c.do("a", "volume set db iops=0 snapshots=hourly:24, daily:7 --dry-run", term.ExitOK, "db would have:", "snapshots hourly:24,daily:7", "iops off")
	c.do("a", "volume set db bandwidth=100Mb", term.ExitOK, "for bits type 100Mbit", "history 7d, snapshots daily:7, scrub_every 1m", "iops 2000", "label shop")
	c.do("a", "snapshot create db@gold", term.ExitOK)
	c.do("a", "volume clone db@gold test --iops OFF --history 1d12h --scrub-every never", term.ExitOK)
	c.do("a", "volume set test keep=1g", term.ExitOK, "keep 1GiB, history 36h, scrub_every off, follow master, bandwidth 100000256B/s")
	c.do("a", "volume set db servers=a,b", term.ExitUsage, "blockrepl volume member")
	c.do("a", "volume create more 1M --servers a --copies 1", term.ExitUsage, "either name the servers")
}

// Bug: history=unlimited turned the history off, and no setting said what it deleted.
func TestSetSaysWhatItDeletesAndAsksOnATerminal(t *testing.T) {
	screen, tty := terminal(t, 80, 24)
	defer tty.Close()
	atCluster(t, func(o operator) {
		typing := func(answer, line string) (int, string) {
			o.Must(screen.WriteString(answer + "\n"))
			var out bytes.Buffer
			code := Run(o.T.Context(), strings.Fields(line), Env{Stdin: tty, Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return o }})
			return code, out.String()
		}
		wantHistory := func(want time.Duration) {
			o.T.Helper()
			o.settle()
			if h := o.Status(0).History; h == nil || h.WantedSeconds != int64(want.Seconds()) {
				o.T.Fatalf("the history is %+v, want %v", h, want)
			}
		}
		o.do("volume set vol0 history=24h", term.ExitOK, "history 24h")
		time.Sleep(13 * time.Minute)
		if out := o.do("volume set vol0 history=unlimited", term.ExitOK, "history 366d"); strings.Contains(out, "delete") {
			o.T.Errorf("a longer history: %s", out)
		}
		o.do("volume set vol0 history=off --dry-run", term.ExitRefused, "this deletes the whole history")
		o.do("volume set vol0 history=off --dry-run --accept-loss", term.ExitOK, "vol0: this would delete the whole history")
		o.do("volume set vol0 history=12min --yes", term.ExitRefused, "add --accept-loss")
		o.do("volume set vol0 history=12M --accept-loss", term.ExitUsage, "type 12min or 12mo")
		if code, out := typing("no", "volume set vol0 history=11min"); code != term.ExitRefused || !strings.Contains(out, "this deletes the history from") {
			o.T.Errorf("exit %d, want a refusal: %s", code, out)
		}
		wantHistory(366 * 24 * time.Hour)
		if code, out := typing("vol0", "volume set vol0 history=11min"); code != term.ExitOK {
			o.T.Errorf("exit %d: %s", code, out)
		}
		wantHistory(11 * time.Minute)
		o.do("volume set vol0 history=off --accept-loss", term.ExitOK, "vol0: this deletes the whole history")
	})
}

func TestSetChangesTheNumberOfCopies(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers b", 0, "")
		o.do("volume set db copies=2 --dry-run", 0, "would be a witness")
		o.do("volume set db copies=3 label=x", 0, "copies 3")
		o.settle()
		o.do("volume list --name db", 0, "in sync: a b c")
		o.do("volume set db copies=0", term.ExitUsage, "copies")
		o.do("volume set db copies=4", term.ExitRefused, "cannot have 4 copies")
		o.do("volume set db --copies 2 --json", 0, `"member_changes"`)
		o.settle()
		o.do("volume set db copies=1", term.ExitRefused, "--accept-loss")
		o.do("volume set db copies=1 --accept-loss", 0, "on_degraded suspend")
	})
}

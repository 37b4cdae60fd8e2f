package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// must runs a command line at a server, and wants it to succeed.
func (b *browser) must(at *server, line string) {
	b.c.t.Helper()
	wantExit(b.c.t, at.command(strings.Fields(line)...), 0)
}

var machineWords = regexp.MustCompile(`--[a-z]|\d{4,} (bytes|seconds)`)

// refused waits for a refusal, which must be worded for a person at a form.
func (b *browser) refused(pattern string) {
	b.c.t.Helper()
	b.await("main [role=alert]", pattern)
	if text := b.text("main [role=alert]"); machineWords.MatchString(text) {
		b.c.t.Errorf("the refusal has a flag or a raw number: %s", text)
	}
}

func TestWebPagesKeepTheServersGuards(t *testing.T) {
	t.Parallel()
	need(t, "chromium", "qemu-io")
	archive := t.TempDir()
	c := startCluster(t, setup{servers: []string{"a", "b"}, size: "4MiB", defaults: true, tables: func(*server) string {
		return fmt.Sprintf("[archive]\nurl = \"file://%s\"\nevery = \"1s\"\n", archive)
	}})
	a, b := c.server("a"), startBrowser(c)
	restoreTwice(b, a)
	confirmOutdatedPreviews(b, a)
	previewRefusals(b, a)
	liftABar(b, a)
	confirmLosses(b, a)
	filterTheTrail(b, a)
}

func restoreTwice(b *browser, a *server) {
	t := b.c.t
	qemu := func(volume, command string) {
		t.Helper()
		tool(t, "qemu-io", "-f", "raw", "-c", command, strings.Replace(a.uri("client=tools"), volumeName, volume, 1))
	}
	qemu("vol0", "write -P 1 0 64k")
	b.must(a, "backup wait vol0")
	b.open(a.admin, "?archive")
	b.press(`[aria-label="Restore vol0"]`)
	b.preview()
	b.confirm("vol0-restored would hold")
	qemu("vol0", "write -P 2 0 64k")
	b.must(a, "backup wait vol0")
	b.open(a.admin, "?archive")
	b.press(`[href$="name=vol0-restored-2"]`)
	b.preview("name", "vol0-restored")
	b.refused("vol0-restored exists")

	reader, err := (&client.Opener{ReadOnly: true}).Open(t.Context(), "vol0-restored", client.Addr(a.nbd))
	if err != nil {
		t.Fatal(err)
	}
	if o := a.command("backup", "restore", "vol0-restored", "--source", "vol0"); o.code != 3 || !strings.Contains(o.String(), "clients are reading") {
		t.Errorf("a restore under a reader: %v", o)
	}
	reader.Close()
	qemu("vol0-restored", "read -P 1 0 64k")
}

func confirmOutdatedPreviews(b *browser, a *server) {
	b.must(a, "snapshot create vol0@monday")
	confirmLate := func() {
		b.c.t.Helper()
		b.await("#report", "monday")
		b.must(a, "snapshot remove vol0@monday")
		b.must(a, "snapshot create vol0@monday")
		b.press("#run")
		b.refused("monday no longer means the moment that was shown")
	}
	b.open(a.admin, "?volume=vol0")
	b.press(`[aria-label="Remove monday"]`)
	b.enter("confirm", "vol0")
	confirmLate()
	b.open(a.admin, "?do=clone&volume=vol0&at=monday")
	b.preview("name", "test")
	confirmLate()
}

func previewRefusals(b *browser, a *server) {
	b.must(a, "volume set vol0 iops=500")
	b.open(a.admin, "?do=set&volume=vol0")
	b.preview("on_degraded", "majority")
	b.refused("needs three servers")
	b.c.await(soon, "the form shows the current value", func() (bool, string) {
		b.open(a.admin, "?do=set&volume=vol0")
		return strings.HasPrefix(b.text("#iops-hint"), "Now 500."), b.text("main")
	})
	b.open(a.admin, "?do=grow&volume=vol0")
	b.preview("size", "2M")
	b.refused("has 4 MiB")
	b.open(a.admin, "?do=clone&volume=vol0")
	b.preview("name", "test", "at", "2026-02-30 10:00")
	b.refused("2026-02-30 10:00")
	b.open(a.admin, "?do=snapshot&volume=vol0")
	b.preview("name", "monday")
	b.refused(`there is a snapshot "monday" of [-\d]+ [:\d]+\+09:00`)
	b.await("[role=alert] code", "blockrepl snapshot remove vol0@monday")
}

func liftABar(b *browser, a *server) {
	t := b.c.t
	write := func() (*nbdClient, error) {
		conn, err := dial(a, "client=vm1")
		if err == nil {
			t.Cleanup(conn.close)
			conn.deadline(soon)
			err = conn.write(0, make([]byte, 4096))
		}
		return conn, err
	}
	old, err := write()
	if err != nil {
		t.Fatal(err)
	}
	b.open(a.admin, "?do=rollback&volume=vol0&at=monday")
	b.preview()
	b.refused("check “Cut off attached clients for good”")
	b.eval(`$("[name=disconnect]").checked = true`)
	b.preview()
	b.enter("confirm", "vol0")
	b.confirm("would go back")
	b.await("#barred", "vm1")
	b.inspect("barred")
	if o := a.command("volume", "show", "vol0"); !strings.Contains(o.stdout, "volume admit") {
		t.Errorf("the terminal shows no bar: %v", o)
	}
	old.close() // or the next connection would count as one more of the VM that has seen the former content
	b.press(`[aria-label="Admit vm1"]`)
	b.enter("confirm", "vol0")
	b.confirm("would be admitted")
	b.await("#barred[hidden]", "")
	if _, err := write(); err != nil {
		t.Errorf("after the admission: %v", err)
	}
}

func confirmLosses(b *browser, a *server) {
	for _, line := range []string{"volume create db 4MiB", "snapshot create db@keep --hold", "volume resize db 8MiB"} {
		b.must(a, line)
	}
	b.c.await(soon, "the page knows db", func() (bool, string) {
		b.open(a.admin, "?do=remove&volume=db")
		return b.text("#preview") != "", b.text("main")
	})
	b.preview()
	b.await("#danger", "This deletes.*keep")
	b.enter("confirm", "other")
	b.press("#run")
	b.refused("Nothing was changed")
	b.enter("confirm", "db")
	b.confirm("would be removed")
	b.await("#removed tr", `db~[^]*8 MiB\s+[-\d]+ [:\d]+\+09:00`)
	b.inspect("removed-grown")
	if o := a.command("volume", "list"); !regexp.MustCompile(`db~\S+ +8 MiB +removed \d{4}-`).MatchString(o.stdout) {
		b.c.t.Errorf("the list lacks the size or the time of the removal: %v", o)
	}
}

func filterTheTrail(b *browser, a *server) {
	b.open(a.admin, "?audit")
	oldest, newest := b.text("#audit tbody tr:last-child time"), b.text("#audit tbody time")
	for _, span := range [][2]string{{oldest[:10], newest[:10]}, {oldest[:10], "now"}, {oldest[11:16], ""}} {
		b.enter("since", span[0])
		b.enter("until", span[1])
		b.press(".filter button")
		b.await("#audit tr", "volume resize")
	}
	b.enter("since", "2026-02-30")
	b.press(".filter button")
	b.refused("2026-02-30")
	if got := b.eval(`$("[name=since]").value`); got != "2026-02-30" {
		b.c.t.Errorf("the filter holds %q after its refusal", got)
	}
}

func TestWebPagesOutliveTabsAndServers(t *testing.T) {
	t.Parallel()
	need(t, "chromium")
	c := startCluster(t, setup{size: "4MiB", onDegraded: "majority", peerTimeout: 2 * time.Second})
	sa, sb, b := c.server("a"), c.server("b"), startBrowser(c)

	// Bug: each tab kept one of the browser's six connections, so the seventh hung.
	b.open(sa.admin, "")
	b.call("Runtime.evaluate", object{"expression": `window.tabs = Array.from({length: 7}, () => open("./"))`, "userGesture": true}, nil)
	c.await(browserWait, "seven more tabs get updates", func() (bool, string) {
		n := b.eval(`tabs.filter(tab => tab.document.querySelector("#charts canvas")).length`)
		return n == "7", n
	})
	b.eval(`tabs.forEach(tab => tab.close())`)

	sa.signal(syscall.SIGSTOP)
	b.await("#stale:not([hidden])", "does not answer")
	sa.signal(syscall.SIGCONT)
	b.await("#stale[hidden]", "")

	both := sa.admin + "," + sb.admin
	b.openWeb("--admin", both)
	b.await("#top", "on a")
	sa.kill()
	b.await("#troubles", `server a\s+no answer[^]*start`)
	wantExit(t, cli(t, "volume", "list", "--admin", both), 0)
	wantExit(t, cli(t, "volume", "promote", volumeName, "--admin", both), 6) // b must not be promoted in place of a
}

package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const hostileName = "<img/src=x>"

// One browser presses every button, and reads each page while the cluster is healthy, degraded and split.
func TestWebPagesRunTheCluster(t *testing.T) {
	t.Parallel()
	need(t, "chromium", "qemu-io")
	metrics := map[string]string{}
	c := startCluster(t, setup{size: "16MiB", onDegraded: "continue", peerTimeout: 2 * time.Second, top: func(s *server) string {
		metrics[s.id] = fmt.Sprintf("127.0.0.1:%d", freePort(t))
		return fmt.Sprintf("metrics = %q\ntags = [\"ssd\"]\n", metrics[s.id])
	}})
	b := startBrowser(c)
	sa, sb, sc := c.server("a"), c.server("b"), c.server("c")
	wantExit(t, sa.command("volume", "set", volumeName, "history=24h"), 0)
	pressVolumeButtons(b, sa, sb)
	pressClusterButtons(b, sa, sc)

	put := func(s *server, text string) *nbdClient {
		t.Helper()
		conn, err := dial(s, "takeover&client="+hostileName)
		if err == nil {
			conn.deadline(soon)
			err = conn.write(0, []byte(strings.Repeat(text, 1<<18)))
		}
		if err != nil {
			t.Fatal(err)
		}
		return conn
	}
	pages := func(at *server, state, server string) {
		t.Helper()
		b.open(at.admin, "")
		b.await("#volumes tr", volumeName+`\s+`+state)
		b.await("#charts canvas", "")
		b.inspect("cluster-" + state)
		b.press(`#servers a[href="?server=` + server + `"]`)
		b.await("#volumes tr", volumeName+`\s+`+state)
		b.inspect("server-" + state)
		b.press(`#volumes a[href="?volume=vol0"]`)
		b.await("h1", state)
		b.inspect("volume-" + state)
	}
	conn := put(sb, "both")
	pages(sa, "healthy", "b")
	b.await("#clients", hostileName)
	b.await(".figures", `Used\s+1(\.\d)? MiB`)
	conn.close()

	b.call("Emulation.setScriptExecutionDisabled", object{"value": true}, nil)
	b.open(metrics["a"], "")
	b.enter("name", "vol*")
	b.press(".filter button")
	b.await("#volumes tr:only-child", volumeName)
	b.press("#volumes tbody a")
	b.await("#snapshot-monday", "UTC")
	if n := b.eval(`$$("[name=do], [href*='do=']").length`); n != "0" {
		t.Errorf("%s buttons at the metrics address", n)
	}
	b.call("Emulation.setScriptExecutionDisabled", object{"value": false}, nil)

	// An update must not disturb a half-typed filter. b drops both at once, as in TestSplitBrainIsNamedAndResolved.
	b.open(sb.admin, "")
	b.enter("name", "half")
	c.awaitWhole(sb)
	sb.signal(syscall.SIGSTOP)
	sa.kill()
	sc.kill()
	sb.signal(syscall.SIGCONT)
	put(sb, "left").close()
	b.await("#troubles", "degraded as a result")
	if got := b.eval(`$("[name=name]").value`); got != "half" {
		t.Errorf("the filter holds %q after an update", got)
	}
	pages(sb, "degraded", "c")
	sb.kill()
	b.await("#stale:not([hidden])", "")

	sa.start()
	sc.start()
	c.await(soon, "promote a", func() (bool, string) {
		o := sa.command("volume", "promote", volumeName, "--old-master-dead")
		return o.code == 0, o.String()
	})
	put(sa, "rght").close()
	sb.start()
	c.awaitVolume(sa, soon, "split brain", func(v *client.VolumeStatus) bool { return v.State == client.StateSplitBrain })
	pages(sa, "split-brain", "b")
	b.await("#members", "side of a[^]*side of b")
	b.await(".note code", "blockrepl volume resolve vol0")
}

// paste runs the command that the page shows in a shell, with more flags.
func (b *browser) paste(flags string) {
	b.c.t.Helper()
	tool(b.c.t, "sh", "-c", `blockrepl() { "$0" "$@"; }; `+b.text("#command code")+" "+flags, program)
}

// preview submits a form with the given names and values.
func (b *browser) preview(fields ...string) {
	b.c.t.Helper()
	for i := 0; i < len(fields); i += 2 {
		b.enter(fields[i], fields[i+1])
	}
	b.press("#preview")
}

// confirm checks the dry run, on the page and in a shell, and runs the command.
func (b *browser) confirm(report string) {
	b.c.t.Helper()
	b.await("#report", report)
	b.paste("--dry-run")
	b.press("#run")
	b.press("#continue")
}

// pressVolumeButtons works on a volume of which the page's server has no copy.
func pressVolumeButtons(b *browser, page, holder *server) {
	t := b.c.t
	qemu := func(volume, command string) {
		t.Helper()
		tool(t, "qemu-io", "-f", "raw", "-c", command, strings.Replace(holder.uri("client=tools"), volumeName, volume, 1))
	}
	b.open(page.admin, "")
	b.press(`[href="?do=create"]`)
	b.preview("name", "<img src=x>", "size", "8 MiB", "servers", "b, c")
	b.await("[role=alert]", "<img src=x>")
	b.inspect("form")
	b.preview("name", "db")
	b.confirm("db would be created with 8 MiB on b, c")

	b.press(`[href^="?do=grow"]`)
	b.preview("size", "12M")
	b.confirm("from 8 MiB to 12 MiB")
	b.await(".figures", `Size\s+12 MiB`)

	qemu("db", "write -P 1 0 64k")
	b.press(`[href^="?do=snapshot"]`)
	b.preview("name", "good", "expire", "7d")
	b.confirm("kept for 7d")
	qemu("db", "write -P 2 0 64k")

	b.press(`[aria-label="Clone good"]`)
	b.preview("name", "db-test")
	b.confirm("from db at snapshot good")
	qemu("db-test", "read -P 1 0 64k")

	b.open(page.admin, "?volume=db")
	b.press(`[aria-label="Roll back to good"]`)
	b.preview()
	b.inspect("rollback")
	qemu("db", "read -P 2 0 64k")
	b.enter("confirm", "db")
	b.confirm("64 KiB in 1 range")
	qemu("db", "read -P 1 0 64k")

	b.press(`[aria-label="Hold good"]`)
	b.confirm("would be held")
	b.press(`[aria-label="Release good"]`)
	b.confirm("would be released")
	b.press(`[href^="?do=limit"]`)
	b.preview("iops", "2k")
	b.confirm("iops 2000")

	b.press(`[href^="?do=remove"]`)
	b.preview()
	b.enter("confirm", "db")
	b.confirm("could be undeleted")
	b.inspect("removed")
	b.press("[value=undelete]")
	b.confirm("db would come back")
	b.await("h1", "healthy")
	qemu("db", "read -P 1 0 64k")
}

// pressClusterButtons leaves b as the master of vol0.
func pressClusterButtons(b *browser, page, drained *server) {
	t := b.c.t
	b.open(page.admin, "?do=snapshot&volume=vol0")
	b.preview("name", "monday")
	b.paste("")

	b.open(page.admin, "?volume=vol0")
	b.press(`[aria-label="Promote b"]`)
	b.inspect("promote")
	b.confirm("nothing is lost")
	b.await("#members tr", `^b\s+master`)

	second := b.eval(`$("[name=second]").value = $("[name=second]").min`)
	b.press(`#timeline [value=clone]`)
	if got := b.eval(`String(Date.parse($("#at").value) / 1000)`); got != second {
		t.Errorf("the timeline points at second %s, the form at %s", second, got)
	}
	b.enter("at", "2026-01-31T15:04")
	if got := b.eval(`new FormData($("form")).get("zone")`); got != "Asia/Tokyo" {
		t.Errorf("15:04 in Tokyo is sent with the zone %s", got)
	}

	b.open(page.admin, "?server="+drained.id)
	b.press("[value=drain]")
	b.inspect("drain")
	b.await("#report", `db\s+c\s+a[^]*vol0[^]*blocked`)
	b.press("#run")
	b.await("#result", "cannot move")
	b.await("h1", "blocked")
	if o := page.command("status", "--json"); !strings.Contains(o.stdout, `"draining"`) {
		t.Errorf("the drain has not begun: %v", o)
	}
	b.paste("") // its dry run would fail, because vol0 has nowhere to go
	b.press("#continue")
	b.await("h1", "draining")
	b.await("#troubles", "drain is blocked")
	b.open(page.admin, "?jobs")
	b.inspect("jobs")
	b.open(page.admin, "?server="+drained.id)
	b.press("[value=undrain]")
	b.confirm("accept copies again")
}

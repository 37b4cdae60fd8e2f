package e2e

import (
	"bufio"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// openWeb starts `blockrepl web`, and opens its link. It returns the link.
func (b *browser) openWeb(flags ...string) (link string) {
	t := b.c.t
	t.Helper()
	var errs strings.Builder
	cmd := exec.Command(program, append([]string{"web"}, flags...)...)
	cmd.Env = environment()
	cmd.Stderr = &errs
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGINT)
		if err := cmd.Wait(); err != nil {
			t.Errorf("web: %v: %s", err, &errs)
		}
	})
	for lines := bufio.NewScanner(out); !strings.HasPrefix(link, "http://"); link = lines.Text() {
		if !lines.Scan() {
			t.Fatal("web has printed no link")
		}
	}
	b.load("Page.navigate", object{"url": link})
	return link
}

// visit opens another page of the same session.
func (b *browser) visit(query string) {
	b.c.t.Helper()
	b.load("Page.navigate", object{"url": b.eval(`location.origin + location.pathname`) + query})
}

func TestWebCommandShowsEachRoleItsOwnPage(t *testing.T) {
	t.Parallel()
	need(t, "chromium", "qemu-io")
	pki, archive := filepath.Join(t.TempDir(), "pki"), t.TempDir()
	certificate := func(args ...string) {
		t.Helper()
		wantExit(t, cli(t, append([]string{"cert", "create", "--dir", pki, "--cluster", "e2e"}, args...)...), 0)
	}
	certificate("--for-server", "a=127.0.0.1", "--for-server", "b=127.0.0.1", "--for-admin", "ann", "--for-viewer", "tom")
	certificate("--for-operator", "eve", "--project", "shop")
	c := startCluster(t, setup{servers: []string{"a", "b"}, size: "4MiB", defaults: true, tables: func(s *server) string {
		return peerTLS(filepath.Join(pki, "server-"+s.id)) + fmt.Sprintf("[archive]\nurl = \"file://%s\"\nevery = \"1s\"\n", archive)
	}})
	a := c.server("a")
	for _, line := range []string{"project create shop --volumes shop-* --quota 1GiB", "project create payroll --volumes payroll-*",
		"volume create shop-db 4MiB", "volume create payroll-db 4MiB"} {
		wantExit(t, a.command(strings.Fields(line)...), 0)
	}
	qemu := func(volume, command string) {
		t.Helper()
		tool(t, "qemu-io", "-f", "raw", "-c", command, strings.Replace(a.uri("client=tools"), volumeName, volume, 1))
	}
	qemu("shop-db", "write -P 7 0 64k")
	qemu("payroll-db", "write -P 8 0 64k")
	b := startBrowser(c)
	wantExit(t, a.command("backup", "wait", "shop-db"), 0)
	as := func(holder string) (link string) {
		return b.openWeb("--host", a.peers, "--certificates", filepath.Join(pki, holder))
	}
	pages := []string{"?volume=shop-db", "?server=b", "?backups", "?archive", "?removed", "?audit", ""}

	link := as("view-tom")
	for _, query := range pages {
		b.visit(query)
		if n := b.eval(`$$("[name=do], [href*='do=']").length`); n != "0" || strings.Contains(b.text("body"), "are missing") {
			t.Errorf("a viewer has %s buttons on %q, or the page lacks a part:\n%s", n, query, b.text("body"))
		}
	}
	b.await("#projects", `payroll[^]*shop[^]*4 MiB of 1 GiB`)
	b.inspect("viewer")
	b.load("Page.navigate", object{"url": link})
	b.await("body", "used already")

	as("admin-ann")
	b.await("#charts canvas", "")
	b.inspect("admin")
	b.visit("?volume=payroll-db")
	b.await("[value=promote]", "")

	as("operator-eve")
	b.visit("?backups")
	b.press(`[href="?archive"]`)
	b.inspect("archive")
	b.press(`[aria-label="Restore shop-db"]`)
	b.preview()
	b.inspect("restore")
	b.confirm("shop-db-restored would hold")
	qemu("shop-db-restored", "read -P 7 0 64k")
	for _, query := range append([]string{"?jobs"}, pages...) {
		b.visit(query)
		if page := b.eval(`document.documentElement.outerHTML`); strings.Contains(page, "payroll") || strings.Contains(page, volumeName) || strings.Contains(page, "are missing") {
			t.Errorf("an operator's page %q has a foreign name, or lacks a part:\n%s", query, b.text("body"))
		}
		if query == "?audit" {
			b.await("#audit tr", `operator eve[^]*restore`)
			b.inspect("audit")
		}
		if query == "?volume=shop-db" {
			b.inspect("operator-volume")
		}
	}
	b.await("#charts canvas", "")
	b.inspect("operator")
	wantExit(t, a.command("cert", "revoke", "--file", filepath.Join(pki, "operator-eve", "client-cert.pem")), 0)
	b.await("[role=alert]", "revoked")
	b.inspect("revoked")
}

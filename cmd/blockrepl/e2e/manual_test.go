package e2e

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// page returns a page of the manual, by its path in the repository.
func page(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../..", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// section returns the text below a heading of a page.
func section(t *testing.T, name, heading string) string {
	t.Helper()
	_, below, found := strings.Cut(page(t, name), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("%s has no heading %q", name, heading)
	}
	below, _, _ = strings.Cut(below, "\n## ")
	return below
}

// examples returns the lines of each indented block.
func examples(t *testing.T, text string) (blocks [][]string) {
	t.Helper()
	for _, m := range regexp.MustCompile(`\n((?:\n    .*)+)`).FindAllStringSubmatch("\n"+text, -1) {
		var lines []string
		for line := range strings.Lines(m[1][1:]) {
			lines = append(lines, strings.TrimSpace(line))
		}
		blocks = append(blocks, lines)
	}
	if len(blocks) == 0 {
		t.Fatalf("no example in %q", text)
	}
	return blocks
}

// needsRealHost matches the examples that need the kernel's NBD driver or a login; the kernel's tests have the former.
var needsRealHost = regexp.MustCompile(`^(blockrepl attach|mount|resize2fs|runuser) `)

// runs types all examples of a text, each block in one shell.
func (h *bareHost) runs(t *testing.T, text string) {
	t.Helper()
	for _, lines := range examples(t, text) {
		if strings.HasPrefix(lines[0], "$ ") {
			h.converses(t, lines)
		} else {
			h.types(t, "set -e\n"+strings.Join(slices.DeleteFunc(lines, needsRealHost.MatchString), "\n"))
		}
	}
}

// converses types the lines that begin with "$". The others show the output, whose words it checks. Ids and numbers
// may differ.
func (h *bareHost) converses(t *testing.T, lines []string) {
	t.Helper()
	var out string
	for _, line := range lines {
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			out = h.types(t, command)
			continue
		}
		for _, word := range regexp.MustCompile(`[A-Za-z]{3,}`).FindAllString(line, -1) {
			if !strings.Contains(out, word) {
				t.Errorf("the manual shows %q, but the output lacks %q:\n%s", line, word, out)
			}
		}
	}
}

// awaits repeats a line until it succeeds.
func (h *bareHost) awaits(t *testing.T, line string) {
	t.Helper()
	(&cluster{t: t}).await(soon, line+" succeeds on "+h.id, func() (bool, string) {
		out, err := h.shell(t, line).CombinedOutput()
		return err == nil, string(out)
	})
}

// dialogue is a program that runs beside the test.
type dialogue struct {
	t   *testing.T
	in  io.Writer
	out *bufio.Scanner
}

// starts runs a program until the end of the test, or for setupWithin.
func (h *bareHost) starts(t *testing.T, line string) *dialogue {
	t.Helper()
	cmd := h.shell(t, fmt.Sprintf("exec timeout %.0f %s", setupWithin.Seconds(), line))
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err, errIn, errOut)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the signal ends it
	return &dialogue{t: t, in: in, out: bufio.NewScanner(out)}
}

// expect returns the first line that matches.
func (d *dialogue) expect(pattern string) string {
	d.t.Helper()
	for wanted := regexp.MustCompile(pattern); d.out.Scan(); {
		line := d.out.Text()
		d.t.Log(line)
		if strings.Contains(line, `"error"`) {
			break
		}
		if wanted.MatchString(line) {
			return line
		}
	}
	d.t.Fatalf("no line matches %q", pattern)
	return ""
}

func TestReadmeSurvivesTheDeathOfTheMaster(t *testing.T) {
	need(t, "qemu-io")
	h := newBareHosts(t, newNetwork(t, "a"), "a")[0]
	dev := h.starts(t, "blockrepl dev") // as `make run`
	pid := strings.Fields(dev.expect(`^a +\d+ `))[1]
	dev.expect("^Ctrl-C")
	// The servers measure the used space only at intervals.
	text := strings.NewReplacer("bin/blockrepl", "blockrepl", "kill -9 1548", "kill -9 "+pid, "1 MiB used", "used").Replace(section(t, "README.md", "Try it"))
	h.converses(t, examples(t, text)[2]) // the example before it needs the kernel's driver
}

// TestManualExamplesWork follows the pages for starting and using, in order, on one cluster of bare hosts.
func TestManualExamplesWork(t *testing.T) {
	need(t, "qemu-img", "qemu-io", "qemu-storage-daemon", "nbdinfo", "nbdcopy", "xz")
	n := newNetwork(t, "a", "b", "c", "d", "e")
	hosts := newBareHosts(t, n, "a", "b", "c", "d", "e")
	a, local := hosts[0], strings.NewReplacer("10.0.0.", n.subnet, "100GiB", "64MiB")
	setUpThreeHosts(t, hosts[:4], local)
	a.types(t, `qemu-io -f raw -c 'write -P 1 0 1M' nbd://127.0.0.1/vol0
		qemu-img create -f raw disk.raw 64M && qemu-io -f raw -c 'write -P 7 1M 1M' disk.raw
		qemu-img convert -O qcow2 disk.raw debian.qcow2 && xz -k -0 disk.raw`)

	const tuesday = "blockrepl snapshot create vol0@tuesday" // must differ from Monday
	for _, name := range []string{"volumes", "volumes/import", "volumes/options", "volumes/snapshots"} {
		a.runs(t, strings.Replace(page(t, "docs/"+name+".md"), tuesday, "qemu-io -f raw -c 'write -P 2 8M 64k' nbd://127.0.0.1/vol0; "+tuesday, 1))
	}
	mirror(t, a, section(t, "docs/volumes/import.md", "The disk of a running VM"))
	for _, name := range []string{"vm1", "vm2", "vm3"} {
		a.types(t, "qemu-img compare -f raw -F raw disk.raw nbd://127.0.0.1/"+name+"%3Freadonly")
	}
	for _, part := range [][2]string{{"clients", "Names of exports"}, {"servers/damage", "Scrubs"}, {"watch/monitoring", "Events"}, {"servers/maintenance", "Long maintenance"}, {"security/tls", "Renew"}} {
		text, _, _ := strings.Cut(section(t, "docs/"+part[0]+".md", part[1]), "\n### ")
		a.runs(t, text)
	}

	invite := examples(t, local.Replace(section(t, "docs/setup.md", "One more host")))[0][0]
	join := regexp.MustCompile(`blockrepl join .*`).FindString(a.types(t, invite))
	hosts[4].types(t, join+" && systemd-sysusers && chown -R blockrepl /etc/blockrepl && systemctl enable --now blockrepl")
	hosts[4].awaits(t, "blockrepl status")

	// All servers stop, and start again at new addresses and with an archive.
	shutdown := examples(t, section(t, "docs/servers/maintenance.md", "Shut everything down"))
	a.types(t, shutdown[0][0])
	for _, h := range hosts {
		h.types(t, "systemctl stop blockrepl")
	}
	a.types(t, `install -d -m 777 "$HOSTS/archive"`)
	for i, h := range hosts {
		h.types(t, fmt.Sprintf(`ip addr flush dev eth0 && ip addr add %[1]s5%[2]d/24 dev eth0 && sed -i 's/"%[1]s/&5/' /etc/blockrepl/blockrepl.toml &&
			printf '[archive]\nurl = "file://%%s/archive"\nevery = "1s"\n' "$HOSTS" >>/etc/blockrepl/blockrepl.toml && systemctl start blockrepl`, n.subnet, i+1))
	}
	for _, h := range hosts {
		h.awaits(t, "blockrepl status")
	}
	a.types(t, shutdown[1][0])
	a.runs(t, page(t, "docs/backup/archive.md"))
	a.types(t, "blockrepl snapshot create group:vm1@sunday && blockrepl backup wait vol0 && blockrepl backup wait vol1")
	a.runs(t, page(t, "docs/backup/restore.md"))
	a.types(t, "qemu-img compare -f raw -F raw nbd://127.0.0.1/restored 'nbd://127.0.0.1/vol0%3Fat=tuesday'")
}

// mirror sends the two blocks of QMP commands of a text to a QEMU that has disk.raw open.
func mirror(t *testing.T, h *bareHost, text string) {
	t.Helper()
	blocks := regexp.MustCompile("(?s)```json\n(.*?)```").FindAllStringSubmatch(text, -1)
	if len(blocks) != 2 {
		t.Fatalf("found %d blocks of JSON, want 2", len(blocks))
	}
	qemu := h.starts(t, "qemu-storage-daemon --blockdev file,node-name=disk0,filename=disk.raw --chardev stdio,id=qmp --monitor qmp")
	fmt.Fprintln(qemu.in, `{"execute":"qmp_capabilities"}`, blocks[0][1])
	qemu.expect("BLOCK_JOB_READY")
	fmt.Fprintln(qemu.in, blocks[1][1])
	qemu.expect("BLOCK_JOB_COMPLETED")
	fmt.Fprintln(qemu.in, `{"execute":"quit"}`)
}

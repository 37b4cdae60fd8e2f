package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

// packageRoot is a separate root directory with a package database, a shell, and a mock systemctl. The host's
// packages and services are not touched.
type packageRoot struct {
	t   *testing.T
	dir string
	env []string
}

// packageTools are the programs that the package's scripts call, apart from the mocks.
var packageTools = []string{"sh", "grep", "sed", "ls", "rm", "sleep"}

func newPackageRoot(t *testing.T) *packageRoot {
	t.Helper()
	if os.Getuid() != 0 {
		lacks(t, "root")
	}
	need(t, append(packageTools, "dpkg", "dpkg-deb", "ldd", "gzip")...)
	r := &packageRoot{t: t, dir: t.TempDir()}
	for _, dir := range []string{"var/lib/dpkg/info", "var/lib/dpkg/updates", "run/systemd/system", "usr/bin", "etc/systemd/system/multi-user.target.wants", "proc", "dev"} {
		r.mkdir(dir)
	}
	r.write("var/lib/dpkg/status", "", 0o644)
	r.write("dev/null", "", 0o666) // a file will do
	for _, dir := range []string{"bin", "sbin"} {
		if err := os.Symlink("usr/bin", r.path(dir)); err != nil {
			t.Fatal(err)
		}
	}
	for _, p := range packageTools {
		r.copyTool(p)
	}
	r.write("usr/bin/systemctl", "#!/bin/sh\necho \"$*\" >>/asked\n", 0o755)
	r.write("usr/bin/systemd-sysusers", "#!/bin/sh\necho \"sysusers $*\" >>/asked\n", 0o755)
	return r
}

func (r *packageRoot) path(name string) string { return filepath.Join(r.dir, name) }

func (r *packageRoot) mkdir(name string) {
	r.t.Helper()
	if err := os.MkdirAll(r.path(name), 0o755); err != nil {
		r.t.Fatal(err)
	}
}

func (r *packageRoot) write(name, text string, mode fs.FileMode) {
	r.t.Helper()
	if err := os.WriteFile(r.path(name), []byte(text), mode); err != nil {
		r.t.Fatal(err)
	}
}

// library is a file that ldd names.
var library = regexp.MustCompile(`(?m)(/\S+) \(0x`)

// copyTool copies a program of this host with its libraries.
func (r *packageRoot) copyTool(name string) {
	r.t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		r.t.Fatal(err)
	}
	files := map[string]string{"usr/bin/" + name: path}
	for _, m := range library.FindAllStringSubmatch(tool(r.t, "ldd", path), -1) {
		files[m[1]] = m[1]
	}
	for to, from := range files {
		r.mkdir(filepath.Dir(to))
		tool(r.t, "cp", "-L", from, r.path(to))
	}
}

// dpkg runs dpkg on this root and returns its output and the calls to systemctl.
func (r *packageRoot) dpkg(args ...string) (said, asked string) {
	r.t.Helper()
	_ = os.Remove(r.path("asked")) // the first time it is not there
	cmd := exec.CommandContext(r.t.Context(), "dpkg", append([]string{"--root=" + r.dir, "--log=" + r.path("log"), "--force-unsafe-io"}, args...)...)
	cmd.Env = append(os.Environ(), r.env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("dpkg %v: %v\n%s", args, err, out)
	}
	text, _ := os.ReadFile(r.path("asked")) // when it was asked for something
	r.t.Logf("dpkg %v:\n%sasked systemd for:\n%s", args, out, text)
	return string(out), string(text)
}

// pageLink is a link in Markdown to another page or a picture, but not to another host.
var pageLink = regexp.MustCompile(`\]\(([^:)#]+\.(?:md|png))[)#]`)

// wantLinkedPages checks that each page or picture to which a page below dir links is installed.
func (r *packageRoot) wantLinkedPages(dir string) {
	r.t.Helper()
	links := 0
	err := filepath.WalkDir(r.path(dir), func(page string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		text, err := os.ReadFile(page)
		for _, m := range pageLink.FindAllStringSubmatch(string(text), -1) {
			links++
			if !exists(filepath.Join(filepath.Dir(page), m[1])) {
				r.t.Errorf("%s links to %s, which the package lacks", page, m[1])
			}
		}
		return err
	})
	if err != nil || links == 0 {
		r.t.Errorf("%d links below %s: %v", links, dir, err)
	}
}

// buildPackage packs the tested program.
func buildPackage(t *testing.T, dir, version string) string {
	t.Helper()
	// The first call builds nfpm, which can take minutes.
	if out, err := exec.CommandContext(t.Context(), "../../../deploy/packages/nfpm", "--version").CombinedOutput(); err != nil {
		lacks(t, fmt.Sprintf("nfpm (%v: %s)", err, lastLine(string(out))))
	}
	for _, name := range []string{"blockrepl", "blockrepl-linux-" + runtime.GOARCH} {
		if err := os.Symlink(program, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	tool(t, "../../../deploy/packages/build.sh", dir, dir, version, "deb", runtime.GOARCH)
	return filepath.Join(dir, fmt.Sprintf("blockrepl_%s_%s.deb", version, runtime.GOARCH))
}

// repack returns an uncompressed copy of a package with another version. That takes a fraction of a build.
func repack(t *testing.T, deb, version string) string {
	t.Helper()
	tree := filepath.Join(t.TempDir(), "tree")
	tool(t, "dpkg-deb", "--raw-extract", deb, tree)
	tool(t, "sed", "-i", "s/^Version: .*/Version: "+version+"/", filepath.Join(tree, "DEBIAN", "control"))
	tool(t, "dpkg-deb", "--build", "-Znone", tree)
	return tree + ".deb"
}

// TestPackageOperationsKeepData installs the Debian package in a root directory of its
// own, runs three servers from there, upgrades, removes and purges it.
func TestPackageOperationsKeepData(t *testing.T) {
	if testing.Short() {
		t.Skip("builds nfpm, which takes minutes the first time; `make gate` runs it")
	}
	r := newPackageRoot(t)
	first := buildPackage(t, t.TempDir(), "1.0.0")
	second := repack(t, first, "1.1.0")

	if got := tool(t, "dpkg-deb", "--field", first, "Recommends"); !strings.Contains(got, "ca-certificates, qemu-utils") {
		t.Errorf("the package recommends %q", got)
	}
	said, asked := r.dpkg("--install", first)
	if !strings.Contains(said, "blockrepl setup") {
		t.Error("the installation does not name the next command")
	}
	if asked != "sysusers blockrepl.conf\ndaemon-reload\n" {
		t.Errorf("the installation asks systemd for:\n%s", asked)
	}
	for _, file := range []string{"usr/bin/blockrepl", "usr/lib/systemd/system/blockrepl.service", "usr/lib/systemd/system/blockrepl-attach@.service",
		"usr/lib/systemd/system/blockrepl-shares.service", "usr/lib/udev/rules.d/59-blockrepl-shares.rules", "usr/lib/systemd/system-preset/50-blockrepl.preset",
		"usr/lib/systemd/system/blockrepl-docker.service", "etc/libvirt/hooks/qemu.d/blockrepl", "usr/share/perl5/PVE/Storage/Custom/BlockreplPlugin.pm"} {
		if !exists(r.path(file)) {
			t.Errorf("the package brings no %s", file)
		}
	}

	r.wantLinkedPages("usr/share/doc/blockrepl")

	licences, err := os.ReadFile(r.path("usr/share/doc/blockrepl/copyright"))
	for _, work := range []string{"uPlot", "github.com/cockroachdb/pebble/v2", "Copyright 2009 The Go Authors"} { // which the program holds
		if !strings.Contains(string(licences), work) {
			t.Errorf("the package has no licence of %s: %v", work, err)
		}
	}
	unit, err := os.ReadFile(r.path("usr/lib/systemd/system/blockrepl.service"))
	if err != nil || !strings.Contains(string(unit), "\nExecStart=/usr/bin/blockrepl serve ") {
		t.Errorf("the unit does not start the program of the package: %v\n%s", err, unit)
	}
	hook, err := os.ReadFile(r.path("etc/libvirt/hooks/qemu.d/blockrepl"))
	if err != nil || !strings.Contains(string(hook), "/usr/bin/blockrepl volume expect") {
		t.Errorf("libvirt's hook does not call the program of the package: %v\n%s", err, hook)
	}

	c := newCluster(t, setup{data: func(id string) string { return r.path("var/lib/blockrepl/" + id) }})
	r.mkdir("var/lib/blockrepl")
	r.mkdir("etc/blockrepl")
	for _, s := range c.servers {
		s.program = r.path("usr/bin/blockrepl")
		s.start()
	}
	r.write("etc/blockrepl/blockrepl.toml", c.toml(c.server("a")), 0o644) // which the scripts ask
	c.awaitHealthy()
	c.awaitDirectories()
	block := bytes.Repeat([]byte("kept"), 1024)
	conn, err := dial(c.master(), "client=db1")
	if err != nil {
		t.Fatal(err)
	}
	err = conn.write(4096, block)
	conn.close()
	if err != nil {
		t.Fatal(err)
	}

	// With another server away an upgrade restarts nothing.
	const restart = "try-restart blockrepl.service\n"
	away := c.server("c")
	away.stop(syscall.SIGTERM)
	r.env = []string{"BLOCKREPL_UPGRADE_TRIES=1"}
	said, asked = r.dpkg("--install", second)
	if strings.Contains(asked, restart) || !strings.Contains(said, "systemctl restart blockrepl") {
		t.Error("an upgrade beside a server that is away does not leave the restart to the operator")
	}
	away.start()
	c.awaitHealthy()
	r.env = nil
	plain := mustDial(t, c.server("a"), "client=vm1")
	if said, asked = r.dpkg("--install", second); strings.Contains(asked, restart) || !strings.Contains(said, "vm1 on vol0") {
		t.Error("an upgrade cuts off a client that may not reconnect")
	}
	plain.close()
	if _, asked = r.dpkg("--install", second); strings.Count(asked, restart) != 1 {
		t.Error("an upgrade beside healthy servers does not restart this one")
	}
	if !strings.HasSuffix(asked, "\ntry-restart blockrepl-shares.service\n") {
		t.Error("an upgrade does not end by waiting for the gateway's restart")
	}
	for _, s := range c.servers {
		s.stop(syscall.SIGTERM)
		s.start()
		c.awaitHealthy()
	}
	conn, err = dial(c.master(), "readonly")
	if err != nil {
		t.Fatal(err)
	}
	got, err := conn.read(4096, len(block))
	conn.close()
	if err != nil || !bytes.Equal(got, block) {
		t.Errorf("after the upgrade the volume holds %.8q, %v", got, err)
	}
	c.finish()

	link := r.path("etc/systemd/system/multi-user.target.wants/blockrepl.service")
	if err := os.Symlink("/usr/lib/systemd/system/blockrepl.service", link); err != nil {
		t.Fatal(err)
	}
	said, asked = r.dpkg("--remove", "blockrepl")
	if !strings.Contains(asked, "\nstop blockrepl-shares.service blockrepl-docker.service blockrepl-attach@*.service blockrepl.socket blockrepl.service\n") {
		t.Error("a removal does not stop what runs")
	}
	purged, _ := r.dpkg("--purge", "blockrepl")
	for what, said := range map[string]string{"removal": said, "purge": purged} {
		for _, left := range []string{"/var/lib/blockrepl", "/etc/blockrepl"} {
			if !strings.Contains(said, left) {
				t.Errorf("the %s does not say that it leaves %s", what, left)
			}
		}
	}
	if exists(r.path("usr/bin/blockrepl")) {
		t.Error("the program is still there")
	}
	if _, err := os.Lstat(link); err == nil {
		t.Error("a purge leaves the unit enabled")
	}
	if !exists(c.server("a").image(), r.path("etc/blockrepl/blockrepl.toml")) {
		t.Error("the volume's image or the configuration is gone")
	}
}

// systemctlMock tracks the running and enabled units in files.
const systemctlMock = `#!/bin/sh
echo "$*" >>/asked
has() { while read -r unit; do [ "$unit" != "$2" ] || return 0; done <"$1"; return 1; }
case $* in
list-units*) while read -r unit; do echo "$unit loaded active running what it is"; done </running ;;
*is-enabled*) has /enabled "$3" ;;
*is-active*) [ -s /running ] ;;
stop*) : >/running ;;
*disable*) : >/enabled ;;
enable*) echo "$2" >>/enabled ;;
start*) echo "$2" >>/running ;;
*start*) echo "$3" >>/running ;;
esac
`

func TestPackageStaysWhileOneOfItsDevicesIsMounted(t *testing.T) {
	r := newPackageRoot(t)
	r.write("prerm.sh", readIfThere("../../../deploy/packages/prerm.sh"), 0o755)
	r.mkdir("sys/block/nbd1/holders")
	r.write("proc/mounts", "/dev/nbd1 /srv ext4 rw 0 0\n", 0o644)
	for mark, ours := range map[string]bool{"blockrepl:vol0:db1": true, "blockrepl*4:vol0:db1": true, "blockrepl-csi:1:{}": true, "blockrepl-share:ABC": false, "rbd/image": false} {
		r.write("sys/block/nbd1/backend", mark+"\n", 0o644)
		out, err := exec.CommandContext(t.Context(), "chroot", r.dir, "/prerm.sh", "remove").CombinedOutput()
		if (err != nil) != ours || strings.Contains(string(out), "/dev/nbd1 is in use") != ours {
			t.Errorf("mark %s: %v, %q; want a refusal: %v", mark, err, out, ours)
		}
	}
}

// A socket unit that sockets.target wants would outlast the server, and start it for the next client.
func TestUpgradeLeavesTheSocketUnitToTheServer(t *testing.T) {
	const units = "etc/systemd/system/"
	for _, serverEnabled := range []bool{true, false} {
		r := newPackageRoot(t)
		r.write("usr/bin/systemctl", systemctlMock, 0o755)
		r.write("postinst.sh", readIfThere("../../../deploy/packages/postinst.sh"), 0o755)
		links := []string{"sockets.target.wants/blockrepl.socket", "blockrepl.service.wants/blockrepl.socket"}
		if serverEnabled {
			links = append(links, "multi-user.target.wants/blockrepl.service")
		}
		for _, link := range links {
			r.mkdir(filepath.Dir(units + link))
			if err := os.Symlink("../..", r.path(units+link)); err != nil {
				t.Fatal(err)
			}
		}
		tool(t, "chroot", r.dir, "/postinst.sh", "configure", "0.2.0")
		if exists(r.path(units+links[0])) || !exists(r.path(units+links[1])) {
			t.Errorf("server enabled %v: want only the server to want the socket unit", serverEnabled)
		}
		if enables := strings.Contains(readIfThere(r.path("enabled")), "blockrepl.service"); enables == serverEnabled {
			t.Errorf("server enabled %v: the upgrade enables it: %v", serverEnabled, enables)
		}
	}
}

func TestReinstalledPackageRestartsItsUnits(t *testing.T) {
	r := newPackageRoot(t)
	r.write("usr/bin/systemctl", systemctlMock, 0o755)
	r.mkdir("etc/blockrepl")
	r.write("etc/blockrepl/blockrepl.toml", "", 0o644)
	scripts := []string{"prerm.sh", "postinst.sh"}
	for _, name := range scripts {
		text, err := os.ReadFile("../../../deploy/packages/" + name)
		if err != nil {
			t.Fatal(err)
		}
		r.write(name, string(text), 0o755)
	}
	const server, device = "blockrepl.service\n", "blockrepl-attach@nbd0.service\n"
	const idle = "nothing is started; to start this server: systemctl enable --now blockrepl\n"
	for name, c := range map[string]struct{ running, enabled, want, says string }{
		"server and device": {server + device, server + device, server + device, "started again: blockrepl.service blockrepl-attach@nbd0.service\n"},
		"stopped":           {"", server, "", idle},
		"not enabled":       {server, "", "", idle},
	} {
		for kind, args := range map[string][2][]string{"deb": {{"remove"}, {"configure", "1.0"}}, "rpm": {{"0"}, {"1"}}} {
			r.write("running", c.running, 0o644)
			r.write("enabled", c.enabled, 0o644)
			said := ""
			for i, script := range scripts {
				said = tool(t, "chroot", append([]string{r.dir, "/" + script}, args[i]...)...)
				if running := readIfThere(r.path("running")); i == 0 && running != "" {
					t.Errorf("%s, %s: after the removal there runs %s", name, kind, running)
				}
			}
			if running := readIfThere(r.path("running")); running != c.want || !strings.HasSuffix(said, c.says) {
				t.Errorf("%s, %s: it says %q, and there runs %q, want %q", name, kind, said, running, c.want)
			}
			if exists(r.path("etc/blockrepl/.ran")) {
				t.Errorf("%s, %s: the note stays", name, kind)
			}
		}
	}
}

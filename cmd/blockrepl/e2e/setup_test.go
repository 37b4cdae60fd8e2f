package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// setupWithin is the documented time from bare hosts to a mounted disk that fails over.
const setupWithin = 5 * time.Minute

// bareHost is a network namespace with an /etc, a /run and a /var/lib of its own, in which
// nothing is set up. Of systemd it has a systemctl that starts the server as the unit does.
type bareHost struct {
	id, dir string
	process int // which holds the namespaces
}

// The programs that a bare host has besides this host's.
var bareTools = map[string]string{
	// ssh root@ADDRESS COMMAND
	"ssh": `exec nsenter --target "$(cat "$HOSTS/${1#root@}/process")" --mount --net -- sh -c "$2"`,
	"systemctl": `case "$*" in
"enable --now blockrepl" | "start blockrepl") ;;
"stop blockrepl")
	pid=$(cat /run/server) && kill "$pid" && rm /run/server || exit
	while grep -qs '^State:.[^Z]' "/proc/$pid/status"; do sleep 0.05; done; exit ;;
"reload blockrepl")
	setpriv --reuid=blockrepl --regid=blockrepl-clients --groups=disk blockrepl check --reload --ignore-ended --config /etc/blockrepl/blockrepl.toml &&
		kill -HUP "$(cat /run/server)"; exit ;;
"enable "*) touch "/run/enabled-$2"; exit ;;
"is-enabled "*) test -e "/run/enabled-$2"; exit ;;
"show blockrepl") echo LoadState=loaded; test -e /run/server && echo ActiveState=active || echo ActiveState=inactive; exit ;;
"show blockrepl-attach@"* | "show blockrepl-shares") echo LoadState=loaded; test -e "/run/started-$2" && echo ActiveState=active || echo ActiveState=inactive; exit ;;
"start blockrepl-attach@"* | "restart blockrepl-attach@"* | "start blockrepl-shares") touch "/run/started-$2"; exit ;;
*) echo "systemctl $*: not known here" >&2; exit 1 ;;
esac
install -d -o blockrepl -g blockrepl-clients /var/lib/blockrepl /run/blockrepl
setsid setpriv --reuid=blockrepl --regid=blockrepl-clients --groups=disk blockrepl serve --config /etc/blockrepl/blockrepl.toml >/run/log 2>&1 &
echo $! >/run/server`,
	"systemd-sysusers": `echo "blockrepl:x:961:961::/var/lib/blockrepl:/usr/sbin/nologin" >>/etc/passwd; printf 'blockrepl:x:961:\nblockrepl-clients:x:962:\n' >>/etc/group`,
	"apt":              `[ "$1" = install ]`, // the program is on the path
}

// newBareHosts makes them, with addresses in the place of 10.0.0.1 and so on.
func newBareHosts(t *testing.T, n *network, ids ...string) []*bareHost {
	t.Helper()
	need(t, "nsenter", "unshare", "setpriv")
	all := t.TempDir()
	tools := filepath.Join(all, "tools")
	tool(t, "install", "-d", tools)
	for name, text := range bareTools {
		if err := os.WriteFile(filepath.Join(tools, name), []byte("#!/bin/sh\n"+text+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	tool(t, "install", "-m", "755", program, filepath.Join(tools, "blockrepl"))
	tool(t, "chmod", "755", all, filepath.Dir(all)) // servers are no root
	var hosts []*bareHost
	for _, id := range ids {
		h := &bareHost{id: id, dir: filepath.Join(all, n.host(id))}
		tool(t, "install", "-d", h.dir, h.dir+"/etc", h.dir+"/lib", h.dir+"/run/systemd/system")
		tool(t, "cp", "-a", "/etc/passwd", "/etc/group", "/etc/alternatives", h.dir+"/etc")
		ctx, cancel := context.WithCancel(context.Background())
		hold := exec.CommandContext(ctx, "ip", append(n.prefix(id)[1:], "unshare", "--mount", "sh", "-c",
			`mount --bind "$1/etc" /etc && mount --bind "$1/lib" /var/lib && mount --bind "$1/run" /run && echo $$ >"$1/process" && exec sleep 600`, "sh", h.dir)...)
		hold.Env = append(os.Environ(), "PATH="+tools+":"+os.Getenv("PATH"), "HOSTS="+all)
		if err := hold.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			h.kill()
			cancel()
			_ = hold.Wait() // it is killed
			if t.Failed() {
				log, _ := os.ReadFile(h.dir + "/run/log")
				t.Logf("server %s: %s", id, log[max(0, len(log)-3000):])
			}
		})
		h.await(t, "process", &h.process)
		hosts = append(hosts, h)
	}
	return hosts
}

// await reads a process id from a file of the host, when it is there.
func (h *bareHost) await(t *testing.T, file string, pid *int) {
	t.Helper()
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for deadline := time.Now().Add(soon); ; <-tick.C {
		if text, err := os.ReadFile(filepath.Join(h.dir, file)); err == nil {
			if n, _ := fmt.Sscan(string(text), pid); n == 1 {
				return
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("host %s has no %s", h.id, file)
		}
	}
}

// kill ends the host's server, if it runs, as a power cut does.
func (h *bareHost) kill() {
	var pid int
	text, _ := os.ReadFile(h.dir + "/run/server")
	if n, _ := fmt.Sscan(string(text), &pid); n == 1 && pid > 1 {
		_ = syscall.Kill(pid, syscall.SIGKILL)
		_ = os.Remove(h.dir + "/run/server")
	}
}

// shell returns a command that runs a line in the host's shell, in its directory.
func (h *bareHost) shell(t *testing.T, line string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "nsenter", "--target", fmt.Sprint(h.process), "--mount", "--net", "--", "sh", "-c", "cd "+h.dir+" || exit\n"+line)
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(h.dir)+"/tools:"+os.Getenv("PATH"), "HOSTS="+filepath.Dir(h.dir))
	return cmd
}

// types runs a line in the host's shell.
func (h *bareHost) types(t *testing.T, line string) string {
	t.Helper()
	out, err := h.shell(t, line).CombinedOutput()
	t.Logf("%s# %s\n%s", h.id, line, out)
	if err != nil {
		t.Fatalf("%s on %s: %v", line, h.id, err)
	}
	return string(out)
}

// status asks the host's server for the volume.
func (h *bareHost) status(t *testing.T, c *cluster) *client.VolumeStatus {
	t.Helper()
	a := client.New(client.Addr(fmt.Sprintf("unix:/proc/%d/root/run/blockrepl/admin.sock", h.process)))
	defer a.Close()
	ctx, cancel := context.WithTimeout(t.Context(), statusWait)
	defer cancel()
	if st, err := a.Status(ctx); err == nil {
		for i := range st.Volumes {
			if st.Volumes[i].Name == volumeName {
				return &st.Volumes[i]
			}
		}
	}
	return &client.VolumeStatus{}
}

// setUpThreeHosts runs the commands of the page, as local rewrites them, and those that they print.
func setUpThreeHosts(t *testing.T, hosts []*bareHost, local *strings.Replacer) {
	t.Helper()
	first, c := hosts[0], &cluster{t: t}
	for _, line := range slices.Concat(examples(t, section(t, "docs/setup.md", "Three hosts"))...) {
		line = local.Replace(line)
		switch words := strings.Fields(line); words[0] + " " + words[1] {
		case "apt install":
			for _, h := range hosts {
				h.types(t, line)
			}
		case "blockrepl setup":
			_, next, _ := strings.Cut(first.types(t, line), "\nnext, here:\n")
			for said := range strings.Lines(next) {
				if command := strings.TrimSpace(said); strings.HasPrefix(said, "   ") && !strings.HasSuffix(command, "--watch") {
					first.types(t, command)
				}
			}
		case "blockrepl status":
			c.await(soon, "the volume is healthy", func() (bool, string) {
				v := first.status(t, c)
				return v.State == client.StateHealthy && len(v.InSync) == 3, summary(v)
			})
			first.types(t, "blockrepl status")
			outside := &server{t: t, id: first.id, admin: filepath.Base(first.dir) + ":10812"}
			if _, err := outside.volume(); err == nil {
				t.Error("another host can read the status at the metrics address")
			}
		default:
			t.Fatalf("the page has a command that this test does not know: %s", line)
		}
	}
}

// TestManualSetsUpThreeBareHosts runs the commands of the page, and those that they print, on three empty
// hosts and a door. It mounts the volume at the door, kills the master, and keeps using the mount.
func TestManualSetsUpThreeBareHosts(t *testing.T) {
	leftOut(t, "BLOCKREPL_NO_FUSE", os.Getuid() == 0 && exists("/dev/fuse", "/dev/loop-control"), "root, /dev/fuse and /dev/loop-control")
	need(t, "nbdfuse", "losetup", "mount", "fusermount3", "mkfs.ext4")
	n := newNetwork(t, "a", "b", "c", "d")
	hosts := newBareHosts(t, n, "a", "b", "c", "d")
	began := time.Now()
	first := hosts[0]
	c := &cluster{t: t}
	setUpThreeHosts(t, hosts, strings.NewReplacer("10.0.0.", n.subnet))

	if conn, err := (&server{nbd: n.host("a") + ":10809"}).connect(); err == nil {
		conn.Close()
		t.Error("the NBD port is open to the network")
	}
	door := hosts[3]
	socket := fmt.Sprintf("/proc/%d/root/run/blockrepl/nbd.sock", door.process)
	c.awaitDoor(&server{id: door.id, nbd: "unix:" + socket})
	d := attachFuse(t, "nbd+unix:///vol0?socket="+socket)
	door.types(t, "blockrepl status")
	tool(t, "mkfs.ext4", "-q", "-F", d.loop)
	d.mount("rw")
	tool(t, "sh", "-c", `echo "still here" >"$1/file" && sync "$1/file"`, "sh", d.dir)
	first.kill()
	d.unmount()
	d.mount("rw")
	if text, err := os.ReadFile(d.dir + "/file"); string(text) != "still here\n" {
		t.Errorf("the file holds %q, %v", text, err)
	}
	d.unmount()
	d.detach()
	took := time.Since(began)
	t.Logf("from bare hosts to a disk that has failed over: %v", took.Round(time.Second))
	if took > setupWithin {
		t.Errorf("it took %v, want at most %v", took, setupWithin)
	}
}

package commands

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// systemd is a manager of its own with the project's units, as far as one without users and
// sandboxes can run them.
type systemd struct {
	t   *testing.T
	dir string // holds data, blockrepl.toml, the socket nbd and the units
	env []string
}

// startSystemd skips the test where no such manager can run.
func startSystemd(t *testing.T) *systemd {
	t.Helper()
	if os.Getenv("BLOCKREPL_SYSTEMD") != "1" {
		t.Skip("makes control groups on this host; BLOCKREPL_SYSTEMD=1 runs it")
	}
	const manager = "/lib/systemd/systemd"
	if _, err := os.Stat(manager); err != nil || os.Getuid() != 0 {
		t.Skip("needs root, and systemd to be installed")
	}
	s := &systemd{t: t, dir: t.TempDir()}
	units := filepath.Join(s.dir, "units")
	s.env = append(withoutOwnEnv(os.Environ()), "XDG_RUNTIME_DIR="+s.dir, "SYSTEMD_UNIT_PATH="+units, "SYSTEMD_LOG_TARGET=console")
	if err := os.Mkdir(units, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{"basic", "sockets", "shutdown", "sysinit", "multi-user"} {
		s.write("units/"+target+".target", "[Unit]\nDescription="+target+"\n")
	}
	program, err := exec.LookPath("blockrepl")
	if err != nil {
		t.Fatal(err)
	}
	s.install("blockrepl.service", map[string]string{"ExecStart": program + " serve --config " + s.dir + "/blockrepl.toml", "RestartSec": "100ms"})
	s.install("blockrepl.socket", map[string]string{"ListenStream": s.dir + "/nbd"})
	cgroup := ownCgroup(t)
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	run := exec.CommandContext(ctx, "sh", "-c", isolated, "sh", cgroup, manager, "--user", "--unit=basic.target")
	run.Env = s.env
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	run.Stdout, run.Stderr = log, log
	const exitNow = syscall.Signal(34 + 24) // SIGRTMIN+24
	run.Cancel = func() error { return run.Process.Signal(exitNow) }
	run.WaitDelay = cmdtest.Timeout
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = s.ctl("stop", "blockrepl.socket", "blockrepl.service")
		cancel()
		_ = run.Wait() // it ends by a signal
		if t.Failed() {
			t.Logf("systemd: %s", cmdtest.ReadFile(t, log.Name()))
		}
	})
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(10 * time.Second); ; <-tick.C {
		_, err := s.ctl("is-active", "basic.target")
		if err == nil {
			return s
		}
		if time.Now().After(deadline) {
			t.Skipf("no systemd runs here: %v: %s", err, cmdtest.ReadFile(t, log.Name()))
		}
	}
}

// isolated runs a command that sees no control group but its own: a manager gathers all
// processes of the one it finds itself in, and that may be the host's. Its /run looks as if
// the host had been booted with systemd.
const isolated = `echo $$ > "$1/cgroup.procs" || exit 1; shift
exec unshare --cgroup --mount --propagation private sh -c '
	mount -t cgroup2 none /sys/fs/cgroup && grep -qx 0::/ /proc/self/cgroup && ! grep -qx 0 /sys/fs/cgroup/cgroup.procs &&
	mount -t tmpfs tmpfs /run && mkdir -p /run/systemd/system && exec "$@"' sh "$@"`

// ownCgroup makes a control group for the time of the test.
func ownCgroup(t *testing.T) string {
	t.Helper()
	root := "/sys/fs/cgroup"
	if _, err := os.Stat(root + "/unified"); err == nil {
		root += "/unified"
	}
	if _, err := os.Stat(root + "/cgroup.procs"); err != nil {
		t.Skip("needs control groups of version 2")
	}
	dir, err := os.MkdirTemp(root, "blockrepl-test-")
	if err != nil {
		t.Skipf("needs the right to make a control group: %v", err)
	}
	t.Cleanup(func() {
		var groups []string
		_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				groups = append(groups, path)
			}
			return nil
		})
		for _, g := range slices.Backward(groups) { // those within first
			if err := os.Remove(g); err != nil {
				t.Errorf("control group left behind: %v", err)
			}
		}
	})
	return dir
}

func (s *systemd) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// install copies a unit of the project and enables it. Of its service or socket only the settings that
// decide about starts and stops stay, with the replacements of own.
func (s *systemd) install(name string, own map[string]string) {
	s.t.Helper()
	stays := []string{"Type", "NotifyAccess", "Restart", "RestartPreventExitStatus", "TimeoutStopSec", "FileDescriptorName", "FileDescriptorStoreMax", "Environment"}
	var unit strings.Builder
	section := ""
	for line := range strings.Lines(readDoc(s.t, "deploy/systemd/"+name)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		switch {
		case strings.HasPrefix(line, "["):
			section = key
			if section != "[Unit]" && section != "[Install]" {
				for k, v := range own {
					line += k + "=" + v + "\n"
				}
			}
		case section == "[Install]" && key == "WantedBy":
			for by := range strings.FieldsSeq(value) {
				wants := filepath.Join(s.dir, "units", by+".wants")
				if err := os.MkdirAll(wants, 0o700); err != nil {
					s.t.Fatal(err)
				}
				if err := os.Symlink("../"+name, filepath.Join(wants, name)); err != nil {
					s.t.Fatal(err)
				}
			}
		case section != "[Unit]" && !slices.Contains(stays, key), key == "After", key == "Wants":
			continue
		}
		unit.WriteString(line)
	}
	s.write("units/"+name, unit.String())
}

func (s *systemd) ctl(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.t.Context()), cmdtest.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "systemctl", append([]string{"--user", "--no-pager"}, args...)...)
	cmd.Env = s.env
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s *systemd) do(args ...string) {
	s.t.Helper()
	if out, err := s.ctl(args...); err != nil {
		s.t.Fatalf("systemctl %v: %v: %s", args, err, out)
	}
}

// await waits until the service shows the wanted property, such as "SubState=running".
func (s *systemd) await(want ...string) {
	s.t.Helper()
	s.awaitUnit("blockrepl.service", want...)
}

func (s *systemd) awaitUnit(unit string, want ...string) {
	s.t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(cmdtest.Timeout); ; <-tick.C {
		out, err := s.ctl("show", unit)
		lines := strings.Split(out, "\n")
		if !slices.ContainsFunc(want, func(w string) bool { return !slices.Contains(lines, w) }) {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s never showed %v: %v: %s", unit, want, err, out)
		}
	}
}

// configure writes the server's file with further keys.
func (s *systemd) configure(more string) {
	s.t.Helper()
	s.write("blockrepl.toml", fmt.Sprintf("cluster = \"lab\"\nid = \"a\"\ndata = %q\nadmin = %q\n%s\n[[volume]]\nname = \"vol0\"\nsize = \"1MiB\"\n",
		s.dir+"/data", "unix:"+s.dir+"/admin", more))
}

// dial connects as a client does that waits when the queue is full, as over TCP.
func (s *systemd) dial() error {
	for {
		conn, err := net.Dial("unix", s.dir+"/nbd")
		if err == nil {
			return conn.Close()
		}
		if !errors.Is(err, syscall.EAGAIN) {
			return err
		}
	}
}

// While an image was copied the next client's connection started the server again. A crash,
// and keys that were not there yet, left it down.
func TestUnitsStartAndStopTheServerAsIntended(t *testing.T) {
	s := startSystemd(t)
	s.configure("")
	s.do("start", "blockrepl.service")
	s.await("SubState=running")
	writeBlockOf(t, s.dir+"/nbd", "vol0", 1)

	// Clients wait while it is restarted.
	listening, err := s.ctl("show", "--property=InvocationID", "blockrepl.socket")
	if err != nil {
		t.Fatal(err)
	}
	restarted := make(chan error, 1)
	go func() {
		_, err := s.ctl("restart", "blockrepl.service")
		restarted <- err
	}()
	for done := false; !done; {
		if err := s.dial(); err != nil {
			t.Fatalf("a client is refused during a restart: %v", err)
		}
		select {
		case err := <-restarted:
			if done = true; err != nil {
				t.Fatal(err)
			}
		default:
		}
	}

	s.awaitUnit("blockrepl.socket", listening) // never closed, however briefly

	// A connecting client must not restart a stopped server.
	s.do("stop", "blockrepl.service")
	s.awaitUnit("blockrepl.socket", "ActiveState=inactive") // follows shortly; clients in between start nothing
	if err := s.dial(); err == nil {
		t.Error("a client is let in after a stop")
	}
	s.await("ActiveState=inactive")
	s.do("start", "blockrepl.service")
	writeBlockOf(t, s.dir+"/nbd", "vol0", 2)

	// A crash, with the status of a panic.
	s.do("kill", "--kill-who=main", "--signal=SIGQUIT", "blockrepl.service")
	s.await("NRestarts=1", "SubState=running")

	// Transient errors are retried; configuration errors are not.
	s.configure("[nbd_socket]\nowner = \"nobody-of-this-name\"")
	_, _ = s.ctl("restart", "blockrepl.service") // which fails
	s.await("SubState=auto-restart", "ExecMainStatus=1")
	s.configure("log = \"xml\"")
	s.await("SubState=failed", "ExecMainStatus=78")
	s.awaitUnit("blockrepl.socket", "ActiveState=inactive") // or each client would repeat the start
	s.configure("")
	s.do("restart", "blockrepl.service")
	s.await("SubState=running")
}

func TestUnitsKeepLocalClientsAcrossARestartButNotAStop(t *testing.T) {
	s := startSystemd(t)
	s.configure("")
	s.do("start", "blockrepl.service")
	conn, err := net.Dial("unix", s.dir+"/nbd")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(cmdtest.Timeout))
	c, err := nbdtest.NewClient(conn, nbdtest.FixedNewstyle)
	if err == nil {
		err = c.Go("vol0")
	}
	for round := 0; round < 3 && err == nil; round++ {
		var r *nbdtest.Reply
		if r, err = c.Do(nbdtest.Request{Cmd: 1, Length: 4, Data: []byte("data")}); err == nil && r.Errno != 0 {
			t.Fatalf("after %d restarts: errno %d", round, r.Errno)
		}
		if round < 2 {
			s.do("restart", "blockrepl.service")
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	s.await("NFileDescriptorStore=0")
	s.do("stop", "blockrepl.service")
	if _, err := conn.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
		t.Errorf("after a stop: got %v, want a closed connection", err)
	}
}

// Without netlink, the ports on loopback of a server from setup refuse everyone.
func TestUnitLetsTheServerAskWhoHasConnected(t *testing.T) {
	for line := range strings.Lines(readDoc(t, "deploy/systemd/blockrepl.service")) {
		if strings.HasPrefix(line, "RestrictAddressFamilies=") && !strings.Contains(line, "AF_NETLINK") {
			t.Errorf("the unit forbids netlink: %s", line)
		}
	}
}

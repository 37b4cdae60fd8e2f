package main

import (
	"bytes"
	"fmt"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The node service needs the kernel's NBD driver, so it runs in User-mode Linux, booted as in the end-to-end tests.
// The servers, the controller and the test stay outside, where they are much faster.

const (
	machineScripts = "../../cmd/blockrepl/e2e/testdata/kernel"
	// isolatedVariable is set once a test runs in a network namespace of its own.
	isolatedVariable = "BLOCKREPL_TEST_ISOLATED"
)

// lacks skips a test for want of something, or fails it in CI.
func lacks(t *testing.T, what string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatal("needs", what)
	}
	t.Skip("needs", what)
}

func kernelDir(t *testing.T) string {
	if os.Getenv("BLOCKREPL_KERNEL") == "old" {
		return must(filepath.Abs("../../bin/kernel/old"))(t)
	}
	return must(filepath.Abs("../../bin/kernel/new"))(t)
}

// ranIsolated runs the calling test in a process with its own network, in which it may boot machines, and returns
// true. In that process it returns false.
func ranIsolated(t *testing.T) bool {
	t.Helper()
	if os.Getenv(isolatedVariable) != "" {
		ip(t, "link set lo up")
		relay := must(net.Listen("tcp", relayPort))(t)
		t.Cleanup(func() { relay.Close() })
		go serveRelay(relay)
		return false
	}
	if os.Getenv("BLOCKREPL_NO_KERNEL") == "1" {
		t.Skip("disabled by BLOCKREPL_NO_KERNEL=1")
	}
	for _, path := range []string{kernelDir(t), "/dev/net/tun"} {
		if _, err := os.Stat(path); err != nil || os.Getuid() != 0 {
			lacks(t, "root, /dev/net/tun and the kernel that `make uml` fetches")
		}
	}
	for _, p := range []string{"ip", "insmod", "modprobe", "blkid", "mkfs.ext4"} {
		if _, err := exec.LookPath(p); err != nil {
			lacks(t, p)
		}
	}
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), must(os.Executable())(t), "-test.v", "-test.timeout=15m", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), isolatedVariable+"=1", programVariable+"="+must(program())(t))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWNET}
	out, err := cmd.CombinedOutput()
	t.Logf("in its own network:\n%s", out)
	if err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name()+" ")) {
		t.Errorf("it did not pass there: %v", err)
	}
	return true
}

func ip(t *testing.T, args string) {
	t.Helper()
	if out, err := exec.Command("ip", strings.Fields(args)...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v: %s", args, err, out)
	}
}

// machine is a User-mode Linux kernel. It sees this host's files, and keeps its own writes in memory.
type machine struct {
	subnet string // "10.0.1.": the test is 1 there, and the machine 2
	kernel *os.Process
	guest  *rpc.Client
}

// boot starts machine number n, and waits until it takes calls.
func (r *rig) boot(n int) *machine {
	t := r.t
	t.Helper()
	m, tap := &machine{subnet: fmt.Sprintf("10.0.%d.", n)}, fmt.Sprint("tap", n)
	ip(t, "tuntap add "+tap+" mode tap")
	ip(t, "addr add "+m.subnet+"1/24 dev "+tap)
	ip(t, "link set "+tap+" up")
	scripts := must(filepath.Abs(machineScripts))(t)
	cmd := exec.Command(scripts+"/boot.sh", kernelDir(t), "mem=512M", "seccomp=auto", "quiet", "uml_dir=/dev/shm", "umid=machine", "con=null", "con0=null,fd:1",
		"vec0:transport=tap,ifname="+tap+",depth=64,gro=1", "rootfstype=hostfs", "rootflags=/", "ro", "init="+scripts+"/init.sh",
		"NAME=node", "ADDRESS="+m.subnet+"2", "KERNEL="+kernelDir(t), "TOOLS="+filepath.Join(kernelDir(t), "../tools"),
		"PROGRAM="+must(program())(t), "GUEST="+must(os.Executable())(t))
	// In namespaces of its own, all of it ends with its first process, and that with the test binary.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
	console := must(os.Create(filepath.Join(t.TempDir(), "console")))(t)
	defer console.Close() // the machine has its own
	cmd.Stdout, cmd.Stderr = console, console
	check(t, cmd.Start())
	m.kernel = cmd.Process
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		text, _ := os.ReadFile(console.Name())
		logEnd(t, "the console of "+tap, text)
	})
	await(t, "the machine is up", func() error {
		c, err := net.DialTimeout("tcp", m.subnet+"2"+rpcPort, 4*pollEvery)
		if err == nil {
			m.guest = rpc.NewClient(c)
		}
		return err
	})
	must(m.call("Run", "mount", "-t", "tmpfs", "rig", r.dir))(t) // hides the sockets outside
	return m
}

// call calls a method of Guest. It panics if that hangs, which must not pass for the error that a test expects.
func (m *machine) call(method string, args ...string) (out string, err error) {
	select {
	case done := <-m.guest.Go("Guest."+method, args, &out, nil).Done:
		return out, done.Error
	case <-time.After(2 * patience):
		panic(fmt.Sprintf("%s %q hangs in the machine", method, args))
	}
}

// startNode starts a driver in the machine, beside a server of the rig.
func (m *machine) startNode(r *rig, server, node string, flags ...string) *driver {
	t := r.t
	t.Helper()
	d, log := r.newDriver(server, node, flags...), r.path(node+".log")
	for _, socket := range []string{server + ".admin", server + ".nbd"} {
		must(m.call("Forward", r.path(socket), m.subnet+"1"+relayPort))(t)
	}
	ln := must(net.Listen("unix", d.socket))(t)
	go forward(ln, m.subnet+"2"+relayPort)
	d.machine = m
	d.args = slices.Concat([]string{"env"}, r.driverEnv, d.args)
	d.start = func() { must(m.call("Start", append([]string{log}, d.args...)...))(d.t) }
	d.kill = func() { must(m.call("Kill", log))(d.t) }
	d.stop = func() { must(m.call("Stop", log))(d.t) }
	d.output = func() []byte { return []byte(must(m.call("Run", "cat", log))(d.t)) }
	t.Cleanup(func() {
		if ln.Close(); t.Failed() {
			m.kernel.Signal(syscall.SIGCONT)
			logEnd(t, log, d.output())
		}
	})
	d.start()
	d.connect()
	return d
}

func (m *machine) wantNoDevices(t *testing.T) {
	t.Helper()
	if devices := must(m.call("Devices"))(t); devices != "" {
		t.Fatalf("devices are left: %s", devices)
	}
}

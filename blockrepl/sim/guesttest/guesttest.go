// Package guesttest runs a test on kernels of its own, where it may load modules, mount file systems and change the
// network. The kernels are User-mode Linux, which `make uml` fetches, unless a test asks RunOn for others.
// A guest sees this host's files and the programs of .ci/kernel, and keeps what it writes in its memory. Only tests
// import this package.
//
// The test binary runs the calling test again: once in a network namespace of its own, which is called the outside and
// holds the bridge, and once in each guest. So whatever a test does before Run happens in all these processes.
package guesttest

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	isolatedVariable = "BLOCKREPL_TEST_ISOLATED" // set in the process that Isolate starts
	numberVariable   = "BLOCKREPL_TEST_GUEST"    // set in a guest, to its number
)

// Run boots one guest for each part, and runs that part there. The guests are numbered from 1. Each stays up until all
// parts have returned, and the test fails as soon as one part fails.
func Run(t *testing.T, parts ...func(*Guest)) {
	t.Helper()
	RunBeside(t, func(*Guest) {}, parts...)
}

// RunBeside is like Run, and also runs a part outside, as number 0. That part runs on this host's kernel, which is much
// faster, so it suits servers. It must change nothing but its network and its temporary files.
func RunBeside(t *testing.T, outside func(*Guest), parts ...func(*Guest)) {
	t.Helper()
	RunOn(t, make([]Kernel, len(parts)), outside, parts...)
}

// RunOn is like RunBeside, with one kernel for each part.
func RunOn(t *testing.T, kernels []Kernel, outside func(*Guest), parts ...func(*Guest)) {
	t.Helper()
	if number, err := strconv.Atoi(os.Getenv(numberVariable)); err == nil {
		play(joinLab(t, number), parts[number-1], len(parts))
		return
	}
	for _, kernel := range kernels {
		kernel.dir(t) // skips the test if the kernel is missing
	}
	Isolate(t, func() {
		l := startLab(t, kernels)
		play(&Guest{T: t, ask: l.answer}, outside, len(parts))
		l.awaitVerdicts()
	})
}

// play runs a part, and then waits for the other parts, because they may still need this guest.
func play(g *Guest, part func(*Guest), guests int) {
	part(g)
	g.Tell(endedWord(g.Number))
	for number := range guests + 1 {
		g.Await(endedWord(number))
	}
}

func endedWord(number int) string { return "the end of part " + strconv.Itoa(number) }

// Isolate runs the calling test again on this host's kernel, in a process with a network and mounts of its own, and calls
// body there. That network has only a loopback interface. Isolate costs much less than a guest.
func Isolate(t *testing.T, body func()) {
	t.Helper()
	if os.Getenv(isolatedVariable) != "" {
		Shell(t, "ip link set lo up")
		body()
		return
	}
	if _, err := exec.LookPath("ip"); err != nil || os.Getuid() != 0 {
		lacks(t, "root and the program ip")
	}
	if os.Getenv("BLOCKREPL_NO_NETNS") == "1" {
		t.Skip("disabled by BLOCKREPL_NO_NETNS=1")
	}
	cmd := exec.CommandContext(t.Context(), self(t), "-test.v", "-test.run", pattern(t), "-test.timeout", timeLeft(t).String())
	cmd.Env = append(os.Environ(), isolatedVariable+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS}
	cmd.WaitDelay = time.Second
	runtime.LockOSThread() // Pdeathsig is sent when the thread ends that has started the process
	defer runtime.UnlockOSThread()
	out, err := cmd.CombinedOutput()
	t.Logf("in its own network:\n%s", quoted(out))
	if err != nil || !passed(t, out) {
		t.Fatalf("the test did not pass in its own network: %v", err)
	}
}

// Campaign skips a test that takes too long for `make gate`, unless BLOCKREPL_CAMPAIGN is set, as `make shares` does.
func Campaign(t *testing.T) {
	t.Helper()
	if os.Getenv("BLOCKREPL_CAMPAIGN") == "" {
		t.Skip("takes long; `make shares` runs it, with BLOCKREPL_CAMPAIGN=1")
	}
}

// Shell runs a script with `sh -e`, and returns its output without the space around it. It fails the test if the script
// fails. A process that the script leaves in the background must redirect its output.
func Shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// Command returns the command that runs the kernel in the directory kernel, with tap as its network card. The guest runs
// this test binary. The arguments go to the kernel, which passes NAME=VALUE on to init.sh.
func Command(t *testing.T, kernel, tap string, arguments ...string) *exec.Cmd {
	t.Helper()
	scripts := filepath.Join(repository(t), "cmd/blockrepl/e2e/testdata/kernel")
	cmd := exec.Command(scripts+"/boot.sh", kernel, "mem=512M", "seccomp=auto", "quiet", "uml_dir=/dev/shm", "umid=machine", "con=null", "con0=null,fd:1",
		"vec0:transport=tap,ifname="+tap+",depth=64,gro=1", "rootfstype=hostfs", "rootflags=/", "ro", "init="+scripts+"/init.sh",
		"KERNEL="+kernel, "TOOLS="+filepath.Join(filepath.Dir(kernel), "tools"), "GUEST="+self(t))
	cmd.Args = append(cmd.Args, arguments...)
	// In namespaces of its own, all of it ends with its first process, and that with the test binary.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
	return cmd
}

// kernelDir returns the directory of the kernel that BLOCKREPL_KERNEL selects.
func kernelDir(t *testing.T) string {
	t.Helper()
	if os.Getenv("BLOCKREPL_NO_KERNEL") == "1" {
		t.Skip("disabled by BLOCKREPL_NO_KERNEL=1")
	}
	kernels := filepath.Join(repository(t), "bin/kernel")
	kernel := filepath.Join(kernels, "new")
	if os.Getenv("BLOCKREPL_KERNEL") == "old" {
		kernel = filepath.Join(kernels, "old")
	}
	for _, path := range []string{kernel, filepath.Join(kernels, "shares"), "/dev/net/tun"} {
		if _, err := os.Stat(path); err != nil {
			lacks(t, "/dev/net/tun, and the kernel and programs that `make uml` fetches")
		}
	}
	return kernel
}

// lacks skips a test for want of something, or fails it in CI.
func lacks(t *testing.T, what string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatal("needs", what)
	}
	t.Skip("needs", what)
}

// repository returns the top directory of the source tree in which the test runs.
func repository(t *testing.T) string {
	t.Helper()
	for dir := workingDir(t); dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, ".ci/kernel")); err == nil {
			return dir
		}
	}
	t.Fatal("the test does not run in the source tree")
	return ""
}

func workingDir(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func self(t *testing.T) string {
	t.Helper()
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// pattern returns the value of -test.run that selects only the calling test.
func pattern(t *testing.T) string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
}

// timeLeft returns the timeout for a process that runs the test again. It ends before this process's timeout, so that the
// innermost process shows where it hangs.
func timeLeft(t *testing.T) time.Duration {
	deadline, ok := t.Deadline()
	if !ok {
		return time.Hour
	}
	return max(time.Until(deadline)*9/10-3*time.Second, time.Second).Round(time.Second)
}

func passed(t *testing.T, output []byte) bool {
	return bytes.Contains(output, []byte("--- PASS: "+t.Name()+" "))
}

// quoted marks each line of another process's output, so that no tool takes its verdicts for this process's.
func quoted(output []byte) string {
	return "| " + strings.ReplaceAll(strings.TrimSpace(strings.ReplaceAll(string(output), "\r", "")), "\n", "\n| ")
}

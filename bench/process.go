package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

const (
	waitMax   = 90 * time.Second // for any state
	stopWait  = 12 * time.Second // blockrepl promises to stop within 10 s
	pollEvery = 5 * time.Millisecond
)

// installTools installs the Debian packages of missing programs. Without root it only names them.
func (b *bench) installTools() {
	tools := map[string]string{"fio": "fio", "nbdkit": "nbdkit", "qemu-nbd": "qemu-utils", "nbdcopy": "libnbd-bin",
		"fusermount3": "fuse3", "mkfs.ext4": "e2fsprogs", "losetup": "mount", "ss": "iproute2"}
	if b.peers.MatchString("quorum") {
		tools["qemu-storage-daemon"] = "qemu-system-common"
	}
	var missing []string
	for program, pkg := range tools {
		if _, err := exec.LookPath(program); err != nil {
			missing = append(missing, pkg)
		}
	}
	if len(missing) == 0 {
		return
	}
	if os.Geteuid() != 0 {
		check(fmt.Errorf("programs are missing; as root: apt-get install %s", strings.Join(missing, " ")))
	}
	fmt.Fprintln(os.Stderr, "bench: installing", strings.Join(missing, " "))
	b.exec("apt-get", "update", "-qq")
	b.exec(append([]string{"apt-get", "install", "-y", "-qq", "--no-install-recommends"}, missing...)...)
}

// exec runs a program and returns its standard output.
func (b *bench) exec(args ...string) string { return must(output(b.ctx, args...)) }

// cleanup runs a program even after Ctrl-C. It only prints a failure, so as not to mask an earlier one.
func cleanup(args ...string) {
	if _, err := output(context.Background(), args...); err != nil {
		fmt.Fprintln(os.Stderr, "bench: clean up:", err)
	}
}

func output(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("run %s: %w: %s", strings.Join(args, " "), err, lastLines(stderr.String()))
	}
	return strings.TrimSpace(string(out)), err
}

func lastLines(s string) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	return strings.Join(lines[max(0, len(lines)-3):], " | ")
}

func readFile(path string) string { return strings.TrimSpace(string(must(os.ReadFile(path)))) }

// process is a child that runs in the background.
type process struct {
	*os.Process
	role string // "a", "nbdkit", "child1"
	log  string
	done chan struct{} // closed when it has exited
}

// spawn starts a child in its own process group, so that Ctrl-C reaches only bench, which then stops
// the children in order.
func (b *bench) spawn(role string, args ...string) *process {
	log := must(os.CreateTemp(b.tmp, role+"-*.log"))
	defer log.Close()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	check(cmd.Start())
	p := &process{cmd.Process, role, log.Name(), make(chan struct{})}
	go func() {
		_ = cmd.Wait() // retry reports an unexpected exit
		close(p.done)
	}()
	return p
}

// stop sends sig and waits for the exit. It kills a child that takes too long.
func (p *process) stop(sig os.Signal) {
	_ = p.Signal(sig) // fails only if it has exited
	select {
	case <-p.done:
	case <-time.After(stopWait):
		fmt.Fprintf(os.Stderr, "bench: killing %s (pid %d), which did not stop in %s\n", p.role, p.Pid, stopWait)
		_ = p.Kill()
		<-p.done
	}
}

// retry calls f until it no longer aborts. It gives up after waitMax, or when p exits.
func (b *bench) retry(p *process, f func()) {
	deadline := time.After(waitMax)
	for err := catch(f); err != nil; err = catch(f) {
		check(b.ctx.Err())
		select {
		case <-p.done:
			check(fmt.Errorf("%s exited: %s", p.role, lastLines(readFile(p.log))))
		case <-deadline:
			check(fmt.Errorf("%s, after %s: %w", p.role, waitMax, err))
		case <-time.After(pollEvery):
		}
	}
}

func listen() net.Listener { return must(net.Listen("tcp", loopback("0"))) }

// freePorts returns n distinct unused loopback ports.
func freePorts(n int) (ports []string) {
	for range n {
		ln := listen()
		defer ln.Close()
		ports = append(ports, fmt.Sprint(ln.Addr().(*net.TCPAddr).Port))
	}
	return ports
}

func loopback(port string) string { return "127.0.0.1:" + port }

// on pins a command to a list of CPUs; "" means all.
func on(cpus string, args ...string) []string {
	if cpus == "" {
		return args
	}
	return append([]string{"taskset", "--cpu-list", cpus}, args...)
}

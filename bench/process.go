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

const waitMax = 90 * time.Second // the longest wait for any state or answer

// exec runs a program and returns its standard output.
func (b *bench) exec(args ...string) string { return must(output(b.ctx, args...)) }

// requestContext returns a context for one request, which ends after waitMax.
func (b *bench) requestContext() context.Context {
	ctx, cancel := context.WithCancel(b.ctx)
	time.AfterFunc(waitMax, cancel)
	return ctx
}

// cleanup runs a program even after Ctrl-C. If the program fails, cleanup prints the error and does not abort, so that
// it cannot mask an earlier failure.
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
// the children gracefully.
func (b *bench) spawn(role string, args ...string) *process {
	log := must(os.CreateTemp(b.logs, role+"-*.log"))
	defer log.Close()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	check(cmd.Start())
	p := &process{cmd.Process, role, log.Name(), make(chan struct{})}
	go func() {
		_ = cmd.Wait() // checkRunning reports an unexpected exit
		close(p.done)
	}()
	return p
}

// kill kills the child and waits for its exit. A graceful stop is unnecessary, because no server's data is needed
// afterwards.
func (p *process) kill() {
	_ = p.Kill() // fails only if the process has already exited
	<-p.done
}

func (p *process) checkRunning() {
	select {
	case <-p.done:
		failf("%s has exited: %s", p.role, lastLines(readFile(p.log)))
	default:
	}
}

// retry calls f until f returns without a failed check. It gives up after waitMax, or when the process p exits.
func (b *bench) retry(p *process, f func()) {
	began := time.Now()
	for err := catch(f); err != nil; err = catch(f) {
		check(b.ctx.Err())
		p.checkRunning()
		if time.Since(began) > waitMax {
			failf("%s, after %s: %w", p.role, waitMax, err)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// timed returns the seconds that f takes.
func timed(f func()) float64 {
	began := time.Now()
	f()
	return time.Since(began).Seconds()
}

func listen() net.Listener { return must(net.Listen("tcp", "127.0.0.1:0")) }

// freeAddrs returns n distinct unused loopback addresses.
func freeAddrs(n int) (addrs []string) {
	for range n {
		ln := listen()
		defer ln.Close()
		addrs = append(addrs, ln.Addr().String())
	}
	return addrs
}

func port(addr string) string { return strings.TrimPrefix(addr, "127.0.0.1:") }

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const (
	kernels            = "../../../bin/kernel" // where .ci/kernel puts them
	machineBootWait    = 2 * time.Minute
	machineCommandWait = 2 * time.Minute
)

// machine is a User-mode Linux kernel on the servers' network. It sees the host's files and keeps its own
// writes in memory. This test binary runs inside as the guest and accepts commands.
type machine struct {
	t       *testing.T
	c       *cluster // whose volumes it uses
	address string
	servers []string // their addresses, in the order in which it tries them
	mounts  []*mount

	name    string
	console string // a file
	command func() *exec.Cmd
	process *os.Process // of the kernel; nil while the machine is off
	ended   chan struct{}
}

// kernelDir returns the directory of the "new" or the "old" kernel, or of guesttest.QEMU or guesttest.QEMUOld.
func kernelDir(t *testing.T, kernel string) string {
	t.Helper()
	if kernel == "new" && os.Getenv("BLOCKREPL_KERNEL") == "old" {
		kernel = "old"
	}
	dir, err := filepath.Abs(filepath.Join(kernels, kernel))
	if err != nil {
		t.Fatal(err)
	}
	if !exists(dir) && os.Getenv("BLOCKREPL_NO_KERNEL") != "1" {
		lacks(t, dir+"; `make kernel` fetches it")
	}
	leftOut(t, "BLOCKREPL_NO_KERNEL", os.Getuid() == 0 && exists("/dev/net/tun"), "root and /dev/net/tun")
	need(t, "ip", "insmod", "modprobe")
	return dir
}

// boot starts a machine on the network of c, and waits until it takes commands. options go to the
// kernel.
func (n *network) boot(c *cluster, kernel, name string, options ...string) *machine {
	t := n.t
	t.Helper()
	dir := kernelDir(t, kernel)
	tap, address := n.tap()
	m := &machine{t: t, c: c, name: name, address: address, console: filepath.Join(t.TempDir(), "console")}
	for _, s := range c.servers {
		if s.id != c.setup.witness {
			m.servers = append(m.servers, s.nbd)
		}
	}
	m.command = func() *exec.Cmd {
		return guesttest.Command(t, dir, tap, append(options, "PROGRAM="+program, "NAME="+name, "ADDRESS="+address)...)
	}
	t.Cleanup(func() {
		m.powerOff()
		if t.Failed() {
			text := readIfThere(m.console)
			t.Logf("the end of the console of %s:\n%s", name, text[max(0, len(text)-4000):])
		}
	})
	m.powerOn()
	return m
}

// powerOn boots the machine, with an empty memory.
func (m *machine) powerOn() {
	m.t.Helper()
	began := time.Now()
	out, err := os.Create(m.console)
	if err != nil {
		m.t.Fatal(err)
	}
	defer out.Close() // the machine has its own
	cmd := m.command()
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.process = cmd.Process
	m.ended = make(chan struct{})
	go func() { // ends with the machine; powerOff waits for it
		cmd.Wait()
		close(m.ended)
	}()
	m.awaitBoot(m.ended)
	m.t.Logf("%s is up after %v, with kernel %s", m.name, time.Since(began).Round(100*time.Millisecond), strings.TrimSpace(m.run("uname -r")))
}

// powerOff ends the machine at once, if it runs.
func (m *machine) powerOff() {
	if m.process != nil {
		m.process.Kill()
		<-m.ended
		m.process = nil
	}
}

func (m *machine) awaitBoot(ended <-chan struct{}) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), machineBootWait)
	defer cancel()
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		_, err := m.try("true")
		if err == nil {
			return
		}
		select {
		case <-ended:
			m.t.Fatal("the machine ended at its start")
		case <-ctx.Done():
			m.t.Fatalf("the machine takes no command after %v: %v", machineBootWait, err)
		case <-tick.C:
		}
	}
}

// ask puts a request to the guest and decodes its answer.
func (m *machine) ask(method, path, body string, into any) error {
	ctx, cancel := context.WithTimeout(context.Background(), machineCommandWait)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("http://%s:%d%s", m.address, guestPort, path), strings.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// try has the machine's shell run a command.
func (m *machine) try(command string) (output string, err error) {
	var r guestResult
	if err := m.ask(http.MethodPost, "/run", command, &r); err != nil {
		return "", err
	}
	if r.Code != 0 {
		return r.Output, fmt.Errorf("exit status %d", r.Code)
	}
	return r.Output, nil
}

// run is like try, but fails the test on an error.
func (m *machine) run(format string, args ...any) string {
	m.t.Helper()
	command := fmt.Sprintf(format, args...)
	out, err := m.try(command)
	if err != nil {
		m.t.Fatalf("in the machine: %s: %v\n%s", command, err, out)
	}
	return out
}

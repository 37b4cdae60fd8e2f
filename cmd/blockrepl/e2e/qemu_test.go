package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// qemuClient is a qemu-io that has the volume open and takes commands.
type qemuClient struct {
	t     *testing.T
	in    io.Writer
	lines *bufio.Scanner
	cmd   *exec.Cmd
}

// openQEMU opens the volume over TCP; hosts is its /etc/hosts, "" = this host's.
func openQEMU(t *testing.T, host, port, hosts string) *qemuClient {
	t.Helper()
	need(t, "qemu-io")
	args := []string{"qemu-io", "--image-opts", fmt.Sprintf("driver=nbd,host=%s,port=%s,export=%s?client=vm1,reconnect-delay=300", host, port, volumeName)}
	if hosts != "" {
		need(t, "unshare", "mount")
		args = append([]string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, hosts}, args...)
	}
	return startQEMU(t, args...)
}

func startQEMU(t *testing.T, args ...string) *qemuClient {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), toolWait)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		_ = cmd.Wait() // killed when the test ended before its time
		cancel()
	})
	return &qemuClient{t, in, bufio.NewScanner(out), cmd}
}

func (q *qemuClient) do(command string) {
	q.t.Helper()
	if _, err := io.WriteString(q.in, command+"\n"); err != nil {
		q.t.Fatalf("%s: %v", command, err)
	}
}

func (q *qemuClient) done(what string) {
	q.t.Helper()
	for q.lines.Scan() {
		if text := q.lines.Text(); strings.Contains(text, "failed") || strings.Contains(text, "rror") {
			q.t.Fatalf("qemu-io: %s", text)
		} else if strings.Contains(text, what) {
			return
		}
	}
	q.t.Fatalf("qemu-io ended before it said %q", what)
}

// outlives writes before and after a fault, and reads both.
func (q *qemuClient) outlives(fault, end func()) {
	q.t.Helper()
	q.do("write -P 1 0 4096")
	q.done("wrote 4096/4096 bytes at offset 0")
	fault()
	q.do("write -P 2 4096 4096")
	end()
	q.done("wrote 4096/4096 bytes at offset 4096")
	q.do("read -P 1 0 4096")
	q.done("read 4096/4096 bytes at offset 0")
	q.do("read -P 2 4096 4096")
	q.done("read 4096/4096 bytes at offset 4096")
}

func TestQEMUOutlivesAKilledServer(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{size: "16MiB"})
	m := c.master()
	host, port, _ := strings.Cut(m.nbd, ":")
	openQEMU(t, host, port, "").outlives(m.kill, m.start)
}

// A name with the addresses of all servers is all that QEMU needs to continue at another one.
func TestQEMUContinuesAtAnotherServer(t *testing.T) {
	n := newNetwork(t, "a", "b", "c")
	const port = 10809
	c := startCluster(t, n.holding(setup{size: "16MiB", onDegraded: "majority", nbdPort: port}))
	hosts := filepath.Join(t.TempDir(), "hosts")
	text := ""
	for _, s := range c.servers {
		text += n.host(s.id) + " blockrepl-servers\n"
	}
	if err := os.WriteFile(hosts, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	q := openQEMU(t, "blockrepl-servers", fmt.Sprint(port), hosts)
	q.outlives(func() { c.servers[0].kill() }, func() {}) // the first address is the first one tried
	q.outlives(func() { c.servers[0].start(); c.awaitHealthy(); c.master().kill() }, func() {})
}

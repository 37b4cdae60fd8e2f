package e2e

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// TestVerifyFindsAndRepairsBitRot changes bytes of a stopped slave's image behind
// the server's back: verify finds them while clients write, names the copy, and repairs it.
func TestVerifyFindsAndRepairsBitRot(t *testing.T) {
	t.Parallel()
	rng := newRand(t)
	c := startCluster(t, setup{size: "32MiB", onDegraded: "continue"})
	m, s := c.master(), c.slave()
	const chunk = 1 << 20
	fill(t, m, 8, chunk, func(i int) int64 { return 16<<20 + int64(i)*chunk }, rng)
	h := newHistory(rng, killBlocks)
	l := startLoad(t, h, rng, loadSetup{clients: 1, depth: 8, only: "filler", pause: 2 * time.Millisecond}, m)
	l.awaitWrites(c, 50, soon)
	c.awaitExit(s, "volume scrub "+volumeName, 0)
	s.stop(syscall.SIGTERM)
	f, err := os.OpenFile(s.image(), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("rotten"), 20<<20+12345); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	s.start()
	c.awaitInSync(m, s.id, soon)
	c.awaitExit(s, "volume scrub "+volumeName, 4, s.id+": 4 KiB were wrong, and are repaired")
	c.awaitExit(m, "volume scrub --all", 0, s.id+": intact")
	c.awaitExit(m, "status "+volumeName, 0, "copy on "+s.id+": checked", "1 block repaired")
	c.ended(l)
}

// TestResizeIsOneStepOnAllServers makes the volume larger under load.
func TestResizeIsOneStepOnAllServers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{size: "16MiB"})
	l := alone(t, c)
	s := c.slave()
	wantExit(t, s.command("volume", "resize", volumeName, "8MiB"), 3, "shrink")
	c.awaitExit(c.master(), "volume resize "+volumeName+" 24MiB", 0)
	for _, at := range c.servers {
		c.awaitVolume(at, soon, "24 MiB", func(v *client.VolumeStatus) bool { return v.SizeBytes == 24<<20 })
		if size := strings.TrimSpace(tool(t, "nbdinfo", "--size", at.uri("readonly"))); size != "25165824" {
			t.Errorf("size at %s: %s", at.id, size)
		}
	}
	l.stop()
	last, err := dial(s, "client=db&takeover")
	if err != nil {
		t.Fatal(err)
	}
	defer last.close()
	last.deadline(soon)
	if err := last.write(24<<20-512, make([]byte, 512)); err != nil {
		t.Errorf("write the last sector: %v", err)
	}
	if err := last.write(24<<20, make([]byte, 512)); err == nil {
		t.Error("a write beyond the end was taken")
	}
	c.ended(l)
}

// With all other servers down, an export with stale=ok reads the local copy, while an ordinary one waits.
func TestStaleReadsNeedNoMaster(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{size: "16MiB"})
	m, s := c.master(), c.slave()
	block := []byte(strings.Repeat("seen", 128))
	first, err := dial(m, "client=db")
	if err != nil {
		t.Fatal(err)
	}
	defer first.close()
	first.deadline(soon)
	if err := first.write(0, block); err != nil {
		t.Fatal(err)
	}
	c.quiesce()
	for _, o := range c.others(s) {
		o.kill()
	}
	stale, err := dial(s, "stale=ok")
	if err != nil {
		t.Fatal(err)
	}
	defer stale.close()
	stale.deadline(soon)
	if !stale.readOnly() {
		t.Error("a stale export is offered writable")
	}
	if got, err := stale.read(0, 512); err != nil || !bytes.Equal(got, block) {
		t.Errorf("stale read: %.8q, %v", got, err)
	}
	fresh, err := dial(s, "readonly")
	if err == nil {
		defer fresh.close()
		fresh.deadline(2 * time.Second)
		if got, err := fresh.read(0, 512); err == nil {
			t.Errorf("a read without a master was answered: %.8q", got)
		} else if _, refused := err.(*errnoError); refused {
			t.Errorf("a read without a master was answered with an error: %v", err)
		}
	}
	for _, o := range c.others(s) {
		o.start()
	}
	c.finish()
}

// TestInitKeepsAnImage creates a volume from one server's image. The others copy the differences.
func TestInitKeepsAnImage(t *testing.T) {
	t.Parallel()
	c := newCluster(t, setup{size: "16MiB"})
	image := randomFile(t, t.TempDir(), "image", 16)
	a := c.server("a")
	if err := os.MkdirAll(filepath.Dir(a.image()), 0o750); err != nil {
		t.Fatal(err)
	}
	tool(t, "cp", image, a.image())
	for _, s := range c.servers {
		s.start()
	}
	c.awaitVolume(a, soon, "does not take an image that holds something", func(v *client.VolumeStatus) bool {
		return v.State != client.StateHealthy && strings.Contains(v.Reason+v.Next, "init")
	})
	c.awaitExit(a, "volume init "+volumeName+" --zero --dry-run", 0, "would be created")
	c.awaitExit(a, "volume init "+volumeName+" --as-is", 0)
	c.awaitHealthy()
	for _, s := range c.servers {
		tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", image, s.uri("readonly"))
	}
	wantExit(t, a.command("volume", "init", volumeName, "--as-is"), 3)
	c.finish()
}

// output collects what a process prints, for reading while it runs.
type output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}

// TestDevStartsACluster follows what `blockrepl dev` prints: attach, look, kill the
// master, see another server take over, Ctrl-C.
func TestDevStartsACluster(t *testing.T) {
	need(t, "nbdinfo", "qemu-io")
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, "dev", "--dir", filepath.Join(t.TempDir(), "dev"), "--size", "64MiB")
	said := new(output)
	cmd.Stdout, cmd.Stderr, cmd.Env = said, said, environment()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM} // it stops its servers then
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }() // ends with the process
	defer cancel()
	c := &cluster{t: t}
	row := regexp.MustCompile(`(?m)^([abc]) +(\d+) +(nbd://\S+) +(\S+)`)
	c.await(soon, "dev shows its servers", func() (bool, string) {
		return len(row.FindAllString(said.String(), -1)) == 3 && strings.Contains(said.String(), "takes over"), said.String()
	})
	rows := row.FindAllStringSubmatch(said.String(), -1)
	tool(t, "qemu-io", "-f", "raw", rows[1][3], "-c", "write -P 7 0 1M")
	c.await(soon, "dev's cluster is healthy", func() (bool, string) {
		o := cli(t, "status", "--admin", rows[0][4])
		return o.code == 0 && strings.Contains(o.stdout, "healthy"), o.String()
	})
	tool(t, "kill", "-9", rows[0][2])
	c.await(soon, "another server takes over by itself", func() (bool, string) {
		o := cli(t, "status", "vol0", "--admin", rows[1][4])
		return strings.Contains(o.stdout, "in sync b c"), o.String()
	})
	if out := tool(t, "qemu-io", "-f", "raw", rows[2][3], "-c", "read -P 7 0 1M"); strings.Contains(out, "failed") {
		t.Errorf("after the take-over: %s", out)
	}
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		if err != nil {
			t.Errorf("dev ended with %v: %s", err, said)
		}
	case <-time.After(stopWithin + 5*time.Second):
		t.Errorf("dev did not end: %s", said)
	}
}

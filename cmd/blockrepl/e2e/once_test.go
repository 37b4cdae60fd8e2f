package e2e

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/nbd/nbdtest"
	"golang.org/x/sys/unix"
)

// FS_IOC_SHUTDOWN with this flag stops a file system as a power cut does: neither its log nor data is flushed.
const (
	fsShutdown   = 0x8004587d
	fsNoLogFlush = 2
)

// sharingDisk is a mounted file system that can clone.
type sharingDisk struct {
	t         *testing.T
	file, dir string
}

func newSharingDisk(t *testing.T, kind string) *sharingDisk {
	t.Helper()
	leftOut(t, "BLOCKREPL_NO_FUSE", os.Getuid() == 0 && exists("/dev/loop-control"), "root and loop devices")
	need(t, "mkfs."+kind, "mount", "umount", "losetup")
	d := &sharingDisk{t: t, file: filepath.Join(t.TempDir(), "disk"), dir: t.TempDir()}
	tool(t, "truncate", "-s", "3G", d.file)
	tool(t, "mkfs."+kind, "-q", d.file)
	tool(t, "mount", "-o", "loop", d.file, d.dir)
	t.Cleanup(func() {
		if out, err := tryTool("umount", d.dir); err != nil {
			t.Logf("umount: %v %s", err, out)
			tryTool("umount", "-l", d.dir)
		}
	})
	return d
}

// cut loses everything that is not durable. The file system is of no use until remount.
func (d *sharingDisk) cut() error {
	f, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.IoctlSetPointerInt(int(f.Fd()), fsShutdown, fsNoLogFlush)
}

// remount recovers the file system. A mount namespace that another test made meanwhile has a copy of the
// mount, which would keep the dead one alive; removing the mount point ends those.
func (d *sharingDisk) remount(c *cluster) {
	tool(d.t, "umount", d.dir)
	tool(d.t, "rmdir", d.dir)
	tool(d.t, "mkdir", d.dir)
	c.await(soon, "the file system is released", func() (bool, string) {
		loops := tool(d.t, "losetup", "--associated", d.file)
		return loops == "", loops
	})
	tool(d.t, "mount", "-o", "loop", d.file, d.dir)
}

// largeLoad changes a volume, mostly by large writes, and knows its content.
type largeLoad struct {
	rng   *rand.Rand
	model []byte
	done  atomic.Int64
	// The change that got no answer.
	off  int64
	data []byte
}

// run makes changes until one fails.
func (l *largeLoad) run(c *nbdClient) {
	for {
		n := (224 + l.rng.Int64N(288)) * blockBytes
		l.off = l.rng.Int64N((int64(len(l.model))-n)/blockBytes+1) * blockBytes
		request, noise := nbdtest.Request{Cmd: cmdWrite}, n
		switch l.rng.IntN(10) {
		case 0:
			request.Cmd, request.Length, noise = cmdTrim, uint32(n), 0
		case 1:
			noise = n / 8 // it is compressed
		case 2:
			l.off, n, noise = l.off+512, n-512, n-512
		case 3, 4:
			n, noise = blockBytes, blockBytes
		}
		l.data = make([]byte, n)
		for i := int64(0); i < noise; i += 8 {
			binary.LittleEndian.PutUint64(l.data[i:], l.rng.Uint64())
		}
		if request.Off = uint64(l.off); request.Cmd == cmdWrite {
			request.Data = l.data
		}
		c.deadline(soon)
		if reply, err := c.Do(request); err != nil || reply.Errno != 0 {
			return
		}
		copy(l.model[l.off:], l.data)
		l.done.Add(1)
	}
}

// settle compares the volume with the model. The unanswered change may have happened, but not in part.
func (l *largeLoad) settle(t *testing.T, s *server) {
	t.Helper()
	got := readWhole(t, s, "client=large", len(l.model))
	if bytes.Equal(got[l.off:][:len(l.data)], l.data) {
		copy(l.model[l.off:], l.data)
	}
	if !bytes.Equal(got, l.model) {
		t.Fatalf("server %s does not hold the completed writes", s.id)
	}
}

func readWhole(t *testing.T, s *server, query string, size int) (all []byte) {
	t.Helper()
	c, err := dial(s, query)
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	for len(all) < size {
		c.deadline(soon)
		p, err := c.read(int64(len(all)), 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p...)
	}
	return all
}

var clonedMetric = regexp.MustCompile(`(?m)^blockrepl_volume_cloned_bytes_total\S* (\S+)$`)

// cloned returns the bytes that the server's image has cloned.
func (s *server) cloned() float64 {
	reply, err := (&http.Client{Timeout: statusWait}).Get("http://" + s.admin + "/metrics")
	if err != nil {
		return 0
	}
	defer reply.Body.Close()
	text, _ := io.ReadAll(reply.Body)
	found := clonedMetric.FindSubmatch(text)
	if found == nil {
		return 0
	}
	n, _ := strconv.ParseFloat(string(found[1]), 64)
	return n
}

// Master and slave clone large writes on one file system, and both die at once. Each round grows the volume
// and takes a snapshot, then writes and trims until the next crash, which mostly falls between a clone and its
// checkpoint.
func TestReflinkedWritesOutliveKillsAndPowerCuts(t *testing.T) {
	rounds := 2
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "" {
		rounds = 12
	}
	d, rng := newSharingDisk(t, "xfs"), newRand(t)
	c := newCluster(t, setup{servers: []string{"a", "b"}, size: "8MiB", data: func(id string) string { return filepath.Join(d.dir, id) }})
	wantExit(t, cli(t, "check", "--config", c.servers[0].conf), 0, "large writes go to the disk once")
	wantExit(t, cli(t, "check", "--config", c.servers[0].conf, "--write-once=false"), 0, "large writes go to the disk twice")
	start := func() {
		for _, s := range c.servers {
			s.start()
		}
		c.awaitHealthy()
	}
	start()
	l := &largeLoad{rng: rand.New(rand.NewPCG(rng.Uint64(), 0)), model: make([]byte, 8<<20)}
	for round := range rounds {
		m, name := c.master(), fmt.Sprint("round", round)
		l.model = append(l.model, make([]byte, 1<<20)...)
		wantExit(t, m.command("volume", "resize", volumeName, fmt.Sprint(len(l.model))), 0, "")
		wantExit(t, m.command("snapshot", "create", volumeName+"@"+name), 0, "")
		marked := bytes.Clone(l.model)

		conn, err := dial(c.servers[round%2], "client=large")
		if err != nil {
			t.Fatal(err)
		}
		ended, until := make(chan struct{}), l.done.Load()+10+rng.Int64N(70)
		go func() { defer close(ended); l.run(conn) }()
		c.await(soon, "both servers clone", func() (bool, string) {
			a, b := c.servers[0].cloned(), c.servers[1].cloned()
			return l.done.Load() >= until && a > 0 && b > 0, fmt.Sprintf("%d changes of %d; %.0f and %.0f bytes cloned", l.done.Load(), until, a, b)
		})
		cut := round%3 != 1
		if cut {
			if err := d.cut(); err != nil {
				t.Fatal(err)
			}
		}
		for _, s := range c.servers {
			s.kill()
		}
		<-ended
		conn.close()
		if cut {
			d.remount(c)
		}
		start()
		for _, s := range c.servers {
			l.settle(t, s)
			if !bytes.Equal(readWhole(t, s, "at="+name, len(marked)), marked) {
				t.Fatalf("round %d: the snapshot has changed on server %s", round, s.id)
			}
		}
	}
	c.finish()
}

func TestJournalMovesToItsOwnDiskAndBack(t *testing.T) {
	t.Parallel()
	c := startCluster(t, setup{servers: []string{"a"}, size: "8MiB"})
	s, own := c.servers[0], filepath.Join(t.TempDir(), "journal")
	l := &largeLoad{model: make([]byte, 8<<20)}
	// crash leaves a write that only the journal is sure to have.
	crash := func(off int64) {
		t.Helper()
		conn, err := dial(s, "client=large")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.close()
		p := l.model[off:][:256<<10]
		rand.NewChaCha8([32]byte{byte(off >> 20)}).Read(p)
		if err := conn.write(off, p); err != nil {
			t.Fatal(err)
		}
		s.kill()
	}
	restart := func(key string) {
		t.Helper()
		c.setup.top = func(*server) string { return key }
		if err := os.WriteFile(s.conf, []byte(c.toml(s)), 0o644); err != nil {
			t.Fatal(err)
		}
		wantExit(t, cli(t, "check", "--config", s.conf), 0, "good")
		s.start()
		c.awaitHealthy()
		l.settle(t, s)
	}
	wantExit(t, cli(t, "journal", "move", s.dir, own), 1, "stop its server first")
	crash(1 << 20)
	wantExit(t, cli(t, "serve", "--config", s.conf, "--journal", own), 1, "blockrepl journal move")
	wantExit(t, cli(t, "journal", "move", s.dir, own), 1, "does not exist")
	tool(t, "mkdir", own)
	wantExit(t, cli(t, "journal", "move", s.dir, own), 0, "set journal = ")
	wantExit(t, cli(t, "serve", "--config", s.conf), 1, "set journal = ")
	wantExit(t, cli(t, "journal", "verify", s.dir), 0, "good")
	restart(fmt.Sprintf("journal = %q\n", own))
	crash(2 << 20)

	tool(t, "mv", own, own+".unmounted")
	tool(t, "mkdir", own)
	wantExit(t, cli(t, "serve", "--config", s.conf), 1, "mount the disk")
	wantExit(t, cli(t, "check", "--config", s.conf), 2, "mount the disk")
	wantExit(t, cli(t, "journal", "list", s.dir), 1, "mount the disk")
	tool(t, "mv", "-T", own+".unmounted", own)

	wantExit(t, cli(t, "journal", "move", s.dir, filepath.Join(s.dir, "journal")), 0, "remove the key journal")
	if left, err := os.ReadDir(own); err != nil || len(left) > 0 {
		t.Errorf("the move leaves %v, %v", left, err)
	}
	restart("")
	s.stop(syscall.SIGTERM)
}

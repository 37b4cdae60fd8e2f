package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"golang.org/x/sys/unix"
)

// smallDisk makes a directory on a small file system of its own.
func smallDisk(t *testing.T, mib int64) string {
	t.Helper()
	base, err := os.MkdirTemp("", "blockrepl-e2e-disk-")
	if err != nil {
		t.Fatal(err)
	}
	file, dir := filepath.Join(base, "disk"), filepath.Join(base, "mnt")
	t.Cleanup(func() { os.RemoveAll(base) })
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(file, mib<<20); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	tool(t, "mkfs.ext4", "-q", "-F", "-m", "0", file)
	tool(t, "mount", "-o", "loop", file, dir)
	t.Cleanup(func() {
		if out, err := tryTool("umount", dir); err != nil {
			t.Logf("umount: %v %s", err, out)
			tryTool("umount", "-l", dir)
		}
	})
	return dir
}

// ballast fills a file system but for the bytes that shall stay free.
func ballast(t *testing.T, dir string, leave int64) (path string) {
	t.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	f, err := os.CreateTemp(dir, "ballast")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	// Allocate in steps: ext4 keeps the blocks of a failed call, and needs some for metadata.
	n, step := int64(st.Bavail)*st.Bsize-leave, int64(16<<20)
	for at := int64(0); n-at > 0 && step >= 4096; {
		size := min(step, n-at)
		switch err := unix.Fallocate(int(f.Fd()), 0, at, size); {
		case err == nil:
			at += size
		case errors.Is(err, unix.ENOSPC):
			step /= 2
		case !errors.Is(err, unix.EINTR):
			t.Fatal(err)
		}
	}
	return f.Name()
}

// clusterWithSpace has each server's data on a small file system of its own, and clients that
// write; an error reply would end them.
func clusterWithSpace(t *testing.T, o setup) (c *cluster, disks map[string]string, h *history, l *load) {
	t.Helper()
	leftOut(t, "BLOCKREPL_NO_FUSE", os.Getuid() == 0 && exists("/dev/loop-control"), "root and loop devices")
	need(t, "mkfs.ext4", "mount", "umount")
	rng := newRand(t)
	disks = map[string]string{"a": smallDisk(t, 1200), "b": smallDisk(t, 1200), "c": smallDisk(t, 1200)}
	o.size, o.keep, o.data = "16MiB", "64MiB", func(id string) string { return filepath.Join(disks[id], "data") }
	c = startCluster(t, o)
	h = newHistory(rng, killBlocks)
	l = startLoad(t, h, rng, loadSetup{clients: 1, depth: 8, reads: 2, only: "db", pause: time.Millisecond, wait: 3 * time.Second}, c.servers...)
	l.awaitWrites(c, 100, soon)
	return c, disks, h, l
}

// awaitFull waits until a server reports that writes wait for disk space.
func (c *cluster) awaitFull(at *server, id string) {
	c.t.Helper()
	c.awaitVolume(at, soon, "says what "+id+" lacks", func(v *client.VolumeStatus) bool {
		// If a write fails before the server has looked at the disk, it has no figures.
		named := strings.Contains(v.Reason, "needed") || strings.Contains(v.Reason, "is full")
		return v.State == client.StateSuspended && strings.Contains(v.Reason, "space") && named
	})
}

// empty removes ballast.
func empty(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}

// TestWritesWaitWhileADiskIsFull fills the disk of a slave, then of the master. No server fails, and writes
// resume once there is space.
func TestWritesWaitWhileADiskIsFull(t *testing.T) {
	t.Parallel()
	c, disks, h, l := clusterWithSpace(t, setup{})
	for _, id := range []string{"b", "a"} {
		// First cut into the reserve but leave space for the numbered records, then take the last byte.
		full := []string{ballast(t, disks[id], 32<<20)}
		c.awaitFull(c.server("a"), id)
		full = append(full, ballast(t, disks[id], 0))
		for _, s := range c.servers {
			if v := c.awaitVolume(s, soon, "answers", func(*client.VolumeStatus) bool { return true }); v.State == client.StateFailed {
				t.Fatalf("with the disk of %s full, server %s: %s", id, s.id, summary(v))
			}
		}
		if err := h.readAll(c.server("c"), ""); err != nil {
			t.Error(err)
		}
		empty(t, full...)
		l.awaitWrites(c, 100, soon)
	}
	c.ended(l)
}

// TestServerStartsOnAFullDisk kills the master on a completely full disk. It restarts in the space of its
// ballast, serves reads and reports the shortage. Writes resume once there is space.
func TestServerStartsOnAFullDisk(t *testing.T) {
	t.Parallel()
	c, disks, h, l := clusterWithSpace(t, setup{})
	a := c.server("a")
	full := []string{ballast(t, disks["a"], 0)}
	c.awaitFull(a, "a")
	a.kill()
	// Take the space that the journal has freed since, except that of a deleted ballast, which a start needs.
	var leave int64
	if _, err := os.Stat(filepath.Join(disks["a"], "data", "journal", "BALLAST")); errors.Is(err, os.ErrNotExist) {
		leave = 64 << 20
	}
	full = append(full, ballast(t, disks["a"], leave))
	a.start()
	c.awaitFull(a, "a")
	if err := h.readAll(a, ""); err != nil {
		t.Error(err)
	}
	empty(t, full...)
	l.awaitWrites(c, 100, soon)
	c.ended(l)
}

// TestMajorityContinuesWithoutAFullServer does so with on_degraded = majority: the others go
// on without the full server, which comes back by itself.
func TestMajorityContinuesWithoutAFullServer(t *testing.T) {
	c, disks, _, l := clusterWithSpace(t, setup{onDegraded: "majority"})
	for _, id := range []string{"b", "a"} {
		full := ballast(t, disks[id], 0)
		c.await(soon, "the others continue without "+id, func() (bool, string) {
			v, err := c.server("c").volume()
			if err != nil {
				return false, err.Error()
			}
			return v.Master != id && !slices.Contains(v.InSync, id) && len(v.InSync) == 2, summary(v)
		})
		l.awaitWrites(c, 500, soon)
		c.awaitVolume(c.server(id), soon, "says what it lacks", func(v *client.VolumeStatus) bool { return strings.Contains(v.Reason+v.Next, "space") })
		empty(t, full)
		c.awaitHealthyWithin(soon)
		l.awaitWrites(c, 100, soon)
	}
	c.ended(l)
}

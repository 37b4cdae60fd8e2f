package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// pull shrinks the disk's loop device to nothing, so that all its I/O fails.
func (d *disk) pull(t *testing.T) {
	t.Helper()
	file := filepath.Join(filepath.Dir(d.dir), "disk")
	device := strings.TrimSpace(tool(t, "losetup", "--noheadings", "--output", "NAME", "--associated", file))
	if err := os.Truncate(file, 0); err != nil {
		t.Fatal(err)
	}
	tool(t, "losetup", "--set-capacity", device)
}

// TestDiskThatHangsAndIsPulledUnderLoadFailsAlone gives a server two loop devices. The one with the loaded volume
// is frozen and thawed, and then pulled.
func TestDiskThatHangsAndIsPulledUnderLoadFailsAlone(t *testing.T) {
	t.Parallel()
	leftOut(t, "BLOCKREPL_NO_FUSE", os.Getuid() == 0, "root")
	need(t, "losetup")
	disks := newDisks(t, "d0", "d1")
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", peerTimeout: 2 * time.Second, tables: func(s *server) string {
		if s.id != "a" {
			return ""
		}
		return fmt.Sprintf("[[disk]]\nname = \"d0\"\npath = %q\n[[disk]]\nname = \"d1\"\npath = %q\n", disks["d0"].dir, disks["d1"].dir)
	}})
	a, b := c.server("a"), c.server("b")
	diskOf := func(volume string) string {
		target, _ := os.Readlink(a.imageOf(volume))
		for name, d := range disks {
			if strings.HasPrefix(target, d.dir+"/") {
				return name
			}
		}
		return ""
	}
	wantExit(t, a.command("volume", "create", "other", "16MiB", "--servers", "a,b,c"), 0)
	hit, spared := diskOf(volumeName), diskOf("other")
	if hit == "" || spared == "" || hit == spared {
		t.Fatalf("the copies are on %q and %q, want one on each disk", hit, spared)
	}
	t.Cleanup(func() { disks[hit].thaw(t) })
	rng := newRand(t)
	h := newHistory(rng, killBlocks)
	l := startLoad(t, h, rng, loadSetup{clients: 1, depth: 4, reads: 2, only: "db", wait: hungWait}, c.servers...)
	l.awaitWrites(c, 50, soon)
	failsAlone := func(how string) {
		t.Helper()
		c.awaitVolume(b, 2*time.Minute, "continues without a", func(v *client.VolumeStatus) bool { return slices.Equal(v.InSync, []string{"b", "c"}) })
		c.await(2*time.Minute, "the status names the disk, and the other volume is healthy", func() (bool, string) {
			text := b.command("status").String()
			other, err := a.volumeNamed("other")
			return err == nil && other.State == client.StateHealthy && strings.Contains(text, "disk "+hit+" "+how), text
		})
		l.awaitWrites(c, 50, soon)
	}

	disks[hit].freeze(t)
	failsAlone("hangs")
	disks[hit].thaw(t)
	c.awaitHealthyWithin(2 * time.Minute)

	disks[hit].pull(t)
	failsAlone("has failed")
	wantExit(t, b.command("set", volumeName, "heal_after=10s"), 0)
	c.await(2*time.Minute, "the copy is on the other disk", func() (bool, string) { return diskOf(volumeName) == spared, b.command("status").String() })
	c.awaitHealthyWithin(2 * time.Minute)
	l.awaitWrites(c, 50, soon)
	c.ended(l)
}

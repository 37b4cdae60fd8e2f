package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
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
	wantExit(t, b.command("volume", "set", volumeName, "heal_after=10s"), 0)
	c.await(2*time.Minute, "the copy is on the other disk", func() (bool, string) { return diskOf(volumeName) == spared, b.command("status").String() })
	c.awaitHealthyWithin(2 * time.Minute)
	l.awaitWrites(c, 50, soon)
	c.ended(l)
}

func TestOfflineCommandsFollowTheJournalOfADisk(t *testing.T) {
	t.Parallel()
	disk, first, second, fast := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	usual, own := first, ""
	c := startCluster(t, setup{servers: []string{"a"}, size: "4MiB", peerTimeout: 4 * time.Second,
		top: func(*server) string { return fmt.Sprintf("journal = %q\n", usual) },
		tables: func(*server) string {
			return fmt.Sprintf("[[disk]]\nname = \"d0\"\npath = %q\njournal = %q\n", disk, own)
		}})
	a := c.server("a")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	says := func(out outcome, text string) {
		t.Helper()
		if !strings.Contains(out.String(), text) {
			t.Fatalf("want %q: %v", text, out)
		}
	}
	check := func(flags ...string) outcome {
		must(os.WriteFile(a.conf, []byte(c.toml(a)), 0o644))
		return cli(t, append([]string{"check", "--config", a.conf}, flags...)...)
	}
	conn, err := dial(a, "client=db")
	must(err)
	defer conn.close()
	must(conn.write(0, []byte("only in the log")))
	says(a.command("disk", "list"), "a/d0 keeps its journal in "+first)
	a.kill()

	before := c.listed(a)
	says(cli(t, "journal", "show", a.dir, volumeName, "--payload"), "only in the log")
	wantExit(t, cli(t, "journal", "verify", a.dir), 0)
	must(os.Rename(disk, disk+".away"))
	says(cli(t, "journal", "verify", a.dir), "its log cannot be read: disk d0")
	says(cli(t, "journal", "show", a.dir, volumeName), "mount the disks")
	says(cli(t, "journal", "move", a.dir, second, "--dry-run"), "keep "+first)
	must(os.Rename(disk+".away", disk))

	wantExit(t, cli(t, "journal", "move", a.dir, second), 0)
	must(os.Remove(first)) // fails unless the disk's journal has left too
	if after := c.listed(a); after.Sum != before.Sum || after.Last == 0 {
		t.Fatalf("the move has turned %+v into %+v", before, after)
	}
	usual, own = second, fast+"/absent"
	says(check(), "mount the disk with "+own)
	own = fast
	says(check(), "the journal of disk d0 moves from "+second+" to "+fast)
	a.start()
	c.awaitHealthy()
	says(a.command("disk", "list"), "a/d0 keeps its journal in "+fast)
	says(a.command("bench", "--size", "16MiB", "--time", "100ms"), fast)

	own = ""
	says(check("--reload"), "moves from "+fast+" to "+second)
	a.signal(syscall.SIGHUP)
	c.await(soon, "the reload asks for a restart", func() (bool, string) {
		return strings.Contains(a.tail(50), "moves only when the server restarts"), a.tail(5)
	})
	a.stop(syscall.SIGTERM)
	a.start()
	c.awaitHealthy()
	a.stop(syscall.SIGTERM)

	// After the loss of the data directory, the disk's journal may stay in the journal directory.
	must(os.RemoveAll(a.dir))
	says(check(), "delete its subdirectory records")
	must(os.RemoveAll(second + "/records"))
	wantExit(t, check(), 0)
}

func TestDriveWithTheJournalOfAnotherDiskCannotBePulled(t *testing.T) {
	t.Parallel()
	leftOut(t, "BLOCKREPL_NO_FUSE", os.Getuid() == 0, "root")
	disks := newDisks(t, "slow", "fast")
	c := startCluster(t, setup{servers: []string{"a"}, size: "4MiB", peerTimeout: 4 * time.Second, tables: func(*server) string {
		return fmt.Sprintf("[[disk]]\nname = \"slow\"\npath = %q\njournal = %q\n[[disk]]\nname = \"fast\"\npath = %[2]q\n", disks["slow"].dir, disks["fast"].dir)
	}})
	if out := c.server("a").command("disk", "drain", "a/fast"); !strings.Contains(out.String(), "also holds the journal of disk a/slow") {
		t.Errorf("the drain overlooks the journal: %v", out)
	}
}

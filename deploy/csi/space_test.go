package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"golang.org/x/sys/unix"
)

// mountXFS mounts a new XFS, whose files can share blocks.
func mountXFS(t *testing.T, sizeMiB int64) (dir string) {
	t.Helper()
	file, dir := filepath.Join(t.TempDir(), "xfs"), must(os.MkdirTemp("", "xfs"))(t) // short, for unix sockets
	t.Cleanup(func() { os.Remove(dir) })
	check(t, os.WriteFile(file, nil, 0o600))
	check(t, os.Truncate(file, sizeMiB*mib))
	for _, command := range [][]string{{"mkfs.xfs", "-q", "-m", "reflink=1", file}, {"mount", "-o", "loop", file, dir}} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			lacks(t, "root, loop devices and XFS: "+err.Error()+": "+string(out))
		}
	}
	t.Cleanup(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// startOnTightXFS starts servers whose file system has space for a clone of source only if that shares its blocks.
func startOnTightXFS(t *testing.T, parameters map[string]string, disks ...string) (r *rig, d *driver, source *claim) {
	t.Helper()
	r = startRigIn(t, mountXFS(t, 4000), "abc", time.Minute, disks...)
	d = r.startController("c")
	source = d.create(claim{name: "source", mib: 2048, parameters: parameters})
	r.write(source, []byte("monday"))
	r.awaitHealthy()

	// Each copy takes 512 MiB, which leaves about 1800: less than the volume's size, but more than the rest of it.
	for id := range r.servers {
		f := must(os.OpenFile(filepath.Join(r.path(id), "images", volumeName("source")+".img"), os.O_RDWR, 0))(t)
		check(t, unix.Fallocate(int(f.Fd()), 0, 0, 512*mib))
		check(t, f.Close())
	}
	if _, err := r.admin.Create(t.Context(), "other", client.CreateRequest{SizeBytes: 2048 * mib, Servers: []string{"a", "b", "c"}}); err == nil {
		t.Fatal("the disk has space for a volume that shares nothing")
	}
	return r, d, source
}

func TestRestoreNeedsNoSpaceForSharedBlocks(t *testing.T) {
	t.Parallel()
	r, d, source := startOnTightXFS(t, nil)
	snapshot := d.snapshot(source, "monday")
	r.wantData(d.create(claim{name: "restored", mib: 2048, snapshot: snapshot}), []byte("monday"))
}

func TestRestoreToAnotherDiskNeedsSpaceForAllBlocks(t *testing.T) {
	t.Parallel()
	r, _, _ := startOnTightXFS(t, map[string]string{"tags": "hdd"}, "hdd", "nvme")
	for tag, fits := range map[string]bool{"hdd": true, "nvme": false} {
		q := client.CreateRequest{SizeBytes: 2048 * mib, Servers: []string{"a", "b", "c"}, Chosen: true, Tags: []string{tag},
			CloneOf: r.status("source").UUID, DryRun: true}
		if _, err := r.admin.Create(t.Context(), "restored"+client.PartialSuffix, q); (err == nil) != fits {
			t.Errorf("a clone on disk %s: got %v, want it to fit: %v", tag, err, fits)
		}
	}
}

func TestClaimsNearTheirPodsGoOntoDisksWithTheTagsOfTheirClass(t *testing.T) {
	t.Parallel()
	r := startRigIn(t, "", "abc", time.Minute, "hdd", "nvme")
	d := r.startController("c")
	source := d.create(claim{name: "source", zone: "a", parameters: map[string]string{"tags": "hdd"}})
	d.create(claim{name: "new", zone: "b", parameters: map[string]string{"tags": "nvme"}})
	d.create(claim{name: "restored", snapshot: d.snapshot(source, "monday"), parameters: map[string]string{"tags": "nvme"}})
	d.create(claim{name: "cloned", clone: source.VolumeId, parameters: map[string]string{"tags": "hdd"}})
	r.awaitHealthy()
	for name, disk := range map[string]string{"source": "hdd", "new": "nvme", "restored": "nvme", "cloned": "hdd"} {
		for id := range r.servers {
			image := must(filepath.EvalSymlinks(filepath.Join(r.path(id), "images", volumeName(name)+".img")))(t)
			if !strings.Contains(image, "/"+id+"-"+disk+"/") {
				t.Errorf("server %s has %s in %s, want it on disk %s", id, name, image, disk)
			}
		}
	}
}

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func (q *qemuClient) readsData(pattern string) *qemuClient {
	q.t.Helper()
	q.do("read -P " + pattern + " 0 4k")
	q.done("read 4096/4096")
	return q
}

// refusalOf returns what a QEMU says that cannot open the export.
func refusalOf(t *testing.T, s *server, export string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "qemu-io", "--image-opts", diskOptions(s, export), "-c", "quit").CombinedOutput()
	if err == nil {
		t.Errorf("a QEMU has opened %s at %s", export, s.id)
	}
	return string(out)
}

func TestSecondStartNeverOverwritesTheRunningVM(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d", "e"}})
	a, d, e := c.server("a"), c.doors[0], c.doors[1]
	const export = volumeName + "?client=vm1"
	first := startVM(t, d, export).writes(1)
	second := startVM(t, e, export).readsData("1")
	first.writes(2)
	c.crashDoor(e)
	second.readsData("2").mayNotWrite()
	first.readsData("2").writes(3)
	wantExit(t, a.command("status", volumeName), 4, "client vm1 on e may not write")
	wantExit(t, a.command("events", volumeName), 0, "client vm1 on e may not write")
	second.kill()
	c.await(soon, "the status names the holder's host", func() (bool, string) {
		o := a.command("volume", "show", volumeName)
		return strings.Contains(o.stdout, "vm1 on d\n"), o.String()
	})
}

// runHook calls libvirt's hook as on the target of a migration. The VM has the export at s, and a disk of another server.
func runHook(t *testing.T, s *server, export string) {
	t.Helper()
	if out, err := callHook(t, s, "migrate", export, "raw"); err != nil || out != "" {
		t.Fatalf("the hook must succeed in silence: got %v, %q", err, out)
	}
}

// callHook is runHook for the given operation of libvirt, and image format. It returns the hook's output.
func callHook(t *testing.T, s *server, operation, export, format string) (string, error) {
	t.Helper()
	bin := t.TempDir()
	if err := os.Symlink(program, filepath.Join(bin, "blockrepl")); err != nil {
		t.Fatal(err)
	}
	disk := func(export, socket, format string) string {
		return "<disk type='network'><driver type='" + format + "'/><source protocol='nbd' name='" + export + "'><host transport='unix' socket='" + socket + "'/></source></disk>"
	}
	hook := exec.CommandContext(t.Context(), "../../../deploy/libvirt/hook", "vm1", operation, "begin", "-")
	hook.Env = append(os.Environ(), "PATH="+bin, "BLOCKREPL_ADMIN="+s.admin)
	hook.Stdin = strings.NewReader("<domain><devices>" + disk("other", "/run/other.sock", "qcow2") + disk(export, client.Addr(s.nbd).Target(), format) + "</devices></domain>")
	out, err := hook.CombinedOutput()
	return string(out), err
}

// The servers of a test share one host, and so their clients share the default name. Here client= gives each host the
// name of its own that it would have by default.
func TestOnlyAnAnnouncedSuccessorIsAdmitted(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d", "e"}})
	d, e := c.doors[0], c.doors[1]
	on := func(s *server) string { return volumeName + "?client=qemu-on-" + s.id }
	migrateTo := func(s *server) *qemuClient {
		runHook(t, s, on(s))
		return startVM(t, s, on(s))
	}
	source := startVM(t, d, on(d)).writes(1)
	if said := refusalOf(t, e, on(e)); !strings.Contains(said, "qemu-on-d") || !strings.Contains(said, "volume expect") {
		t.Errorf("got %q, want the holder and the cure", said)
	}
	if out, err := callHook(t, e, "migrate", on(e), "qcow2"); err == nil || !strings.Contains(out, "not a raw disk") {
		t.Errorf("the hook must refuse a VM with qcow2: got %v, %q", err, out)
	}
	migrateTo(e).kill() // a failed migration
	refusalOf(t, e, on(e))

	target := migrateTo(e)
	c.crashDoor(d)
	source.writes(2)
	c.crashDoor(e)
	target.readsData("2")
	source.kill()
	c.awaitVolume(c.master(), soon, "the target holds the volume", func(v *client.VolumeStatus) bool { return v.Holder == "qemu-on-e" })
	refusalOf(t, d, on(d))

	// The VM moves back although it has not written, and writes while its source still runs.
	source = target
	target = migrateTo(d)
	source.writes(3)
	target.readsData("3").writes(4)
	source.isShutOut(e)
	target.kill()
	c.awaitUnused(volumeName)

	// On one host, both have the plain name.
	source = startVM(t, d, volumeName).writes(5)
	wantExit(t, d.command("volume", "expect", volumeName, "--dry-run"), 0, "would expect")
	refusalOf(t, d, volumeName)
	wantExit(t, d.command("volume", "expect", volumeName), 0, "expects")
	startVM(t, d, volumeName).writes(6)
	source.isShutOut(d)
	wantExit(t, d.command("volume", "expect", "none"), 3)
}

func TestRestoredVMKeepsOthersOutButSucceedsNobody(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d", "e"}})
	d, e := c.doors[0], c.doors[1]
	on := func(s *server) string { return volumeName + "?client=qemu-on-" + s.id }
	prepareRestore := func() {
		t.Helper()
		if out, err := callHook(t, e, "restore", on(e), "qcow2"); err != nil || out != "" {
			t.Fatalf("the hook must succeed in silence: got %v, %q", err, out)
		}
	}
	saved := startVM(t, d, on(d)).writes(1)
	prepareRestore()
	refusalOf(t, e, on(e))

	saved.kill()
	c.awaitUnused(volumeName)
	prepareRestore()
	restored := startVM(t, e, on(e)).readsData("1")
	if said := refusalOf(t, d, on(d)); !strings.Contains(said, "qemu-on-e") {
		t.Errorf("got %q, want the restored VM as the holder", said)
	}
	restored.writes(2)
}

func TestReleaseFreesTheVolumeOfADeadHost(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d", "e"}})
	a, d, e := c.server("a"), c.doors[0], c.doors[1]
	old := startVM(t, d, volumeName+"?client=old").writes(1)
	wantExit(t, a.command("volume", "release", volumeName), 3, "is connected")
	d.kill()
	c.await(soon, "the dry run passes", func() (bool, string) {
		o := a.command("volume", "release", volumeName, "--dry-run")
		return strings.Contains(o.stdout, "would be taken from old"), o.String()
	})
	refusalOf(t, e, volumeName)
	wantExit(t, a.command("volume", "release", volumeName), 0, "is free")
	wantExit(t, a.command("volume", "release", volumeName), 0, "no client holds")
	vm := startVM(t, e, volumeName).writes(2)
	d.start()
	c.awaitDoor(d)
	old.isShutOut(d)
	wantExit(t, a.command("status", volumeName), 4, "client old on d may not write")
	vm.readsData("2")
}

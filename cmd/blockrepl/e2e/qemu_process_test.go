package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// In these tests qemu-io stands for a VM with the plain recipe of docs/clients.md.

// diskOptions describes an export at s to QEMU.
func diskOptions(s *server, export string) string {
	at := "path=" + client.Addr(s.nbd).Target()
	if client.Addr(s.nbd).Network() == "tcp" {
		at = "host=" + strings.Replace(s.nbd, ":", ",port=", 1)
	}
	return fmt.Sprintf("driver=nbd,%s,export=%s,reconnect-delay=300", at, export)
}

// startVM returns once QEMU has the export open.
func startVM(t *testing.T, s *server, export string) *qemuClient {
	t.Helper()
	need(t, "qemu-io")
	q := startQEMU(t, "qemu-io", "--image-opts", diskOptions(s, export))
	q.do("read 0 512")
	q.done("read 512/512")
	return q
}

// writesOnce reports whether a new QEMU can write.
func writesOnce(t *testing.T, s *server, export string) bool {
	return exec.CommandContext(t.Context(), "qemu-io", "--image-opts", diskOptions(s, export), "-c", "write -P 9 0 4k").Run() == nil
}

func (q *qemuClient) writes(pattern int) *qemuClient {
	q.t.Helper()
	q.do(fmt.Sprintf("write -P %d 0 4k", pattern))
	q.done("wrote 4096/4096")
	return q
}

// mayNotWrite has QEMU write, and expects the error EPERM.
func (q *qemuClient) mayNotWrite() {
	q.t.Helper()
	q.do("write -P 101 0 4k")
	for q.lines.Scan() && !strings.Contains(q.lines.Text(), "write failed") && !strings.Contains(q.lines.Text(), "wrote") {
	}
	if !strings.Contains(q.lines.Text(), "not permitted") {
		q.t.Errorf("qemu-io: got %q, want a refused write", q.lines.Text())
	}
}

func (q *qemuClient) kill() {
	_ = q.cmd.Process.Kill() // it may have ended
	_ = q.cmd.Wait()         // reports the signal
}

// isShutOut has QEMU write, and waits until s has refused two of its attempts to reconnect. It then kills QEMU.
func (q *qemuClient) isShutOut(s *server) {
	q.t.Helper()
	refusals := func() int {
		log, _ := os.ReadFile(s.log) // a missing log has no refusal
		return strings.Count(string(log), "nbd export refused")
	}
	before := refusals()
	q.do("write -P 102 0 4k")
	(&cluster{t: q.t}).await(soon, "the old QEMU is refused", func() (bool, string) { return refusals() >= before+2, s.tail(5) })
	q.kill()
}

func (c *cluster) crashDoor(d *server) {
	d.kill()
	d.start()
	c.awaitDoor(d)
}

// awaitUnused waits until the volume could be removed without --disconnect.
func (c *cluster) awaitUnused(volume string) {
	c.t.Helper()
	c.await(soon, volume+" is unused", func() (bool, string) {
		o := c.servers[0].command("volume", "remove", volume, "--dry-run")
		return o.code == 0, o.String()
	})
}

func TestQuietVMKeepsItsVolumeUntilItsProcessEnds(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}})
	a, d := c.server("a"), c.doors[0]
	wantExit(t, a.command("volume", "create", "data", "16MiB"), 0)
	wantExit(t, a.command("snapshot", "create", "data@empty"), 0)
	vm := startVM(t, d, "data")
	for i, silence := range []func(){
		func() { wantExit(t, d.command("volume", "resize", "data", "32MiB"), 0) }, // the VM stays connected
		func() { c.crashDoor(d) },
		func() { d.stop(syscall.SIGTERM); d.start(); c.awaitDoor(d) },
		func() { c.restartWithStore(d); vm.writes(7); c.restartWithStore(d) },
		func() { c.crashDoor(d) },
	} {
		vm.writes(i + 1)
		silence()
		wantExit(t, a.command("volume", "remove", "data", "--yes"), 3, "clients are attached")
		wantExit(t, a.command("snapshot", "rollback", "data@empty", "--yes"), 3, "clients are attached")
		if writesOnce(t, d, "data") || writesOnce(t, a, "data?client=other") {
			t.Fatalf("a second VM has written after silence %d", i)
		}
	}
	vm.kill()
	c.awaitUnused("data")

	vm = startVM(t, d, "data").writes(1)
	d.kill()
	vm.kill()
	d.start()
	c.awaitUnused("data")
}

func TestVMLearnsANewSizeWithItsNextRequest(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}})
	vm := startVM(t, c.doors[0], volumeName+"?reconnects")
	wantExit(t, c.doors[0].command("volume", "resize", volumeName, "32MiB"), 0, "read from the disk")
	vm.writes(1)
	if log, err := os.ReadFile(c.doors[0].log); !strings.Contains(string(log), "size=33554432") {
		t.Errorf("QEMU has not been told the new size: %v\n%s", err, log)
	}

	wantExit(t, c.server("a").command("volume", "create", "plain", "16MiB"), 0)
	vm = startVM(t, c.doors[0], "plain").writes(1)
	wantExit(t, c.doors[0].command("volume", "resize", "plain", "48MiB"), 0, "--reconnect")
	wantExit(t, c.doors[0].command("volume", "resize", "plain", "48MiB", "--reconnect"), 0, "read from the disk")
	vm.writes(2)
	if log, err := os.ReadFile(c.doors[0].log); !strings.Contains(string(log), "size=50331648") {
		t.Errorf("QEMU with the plain name has not been told the new size: %v\n%s", err, log)
	}

	wantExit(t, c.doors[0].command("volume", "rename", "plain", "web"), 0)
	wantExit(t, c.doors[0].command("volume", "resize", "web", "64MiB", "--reconnect"), 0, "read from the disk")
	vm.writes(3)
	if log, err := os.ReadFile(c.doors[0].log); !strings.Contains(string(log), "size=67108864") {
		t.Errorf("QEMU with the volume's former name has not been told the new size: %v\n%s", err, log)
	}
}

func TestDefaultNameJoinsNoTwoClients(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}})
	for _, s := range []*server{c.doors[0], c.server("a")} {
		first, second := startVM(t, s, volumeName), startVM(t, s, volumeName)
		first.writes(1)
		second.mayNotWrite()
		other := mustDial(t, s, "")
		if writesOnce(t, s, volumeName) || !other.readOnly() {
			t.Errorf("a later client at %s may write", s.id)
		}
		other.close()
		first.writes(3).kill()
		second.kill()
		if !writesOnce(t, s, volumeName) {
			t.Errorf("the next VM at %s cannot write", s.id)
		}
		c.awaitVolume(c.master(), soon, "no holder", func(v *client.VolumeStatus) bool { return v.Holder == "" })
	}
}

func TestLaterProcessHasTheLaterTenure(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d", "e"}})
	d, e := c.doors[0], c.doors[1]
	const export = volumeName + "?client=vm1"
	source := startVM(t, d, export).writes(1)
	startVM(t, e, export).kill() // a failed migration
	target := startVM(t, e, export)
	c.crashDoor(d)
	source.writes(2)
	c.crashDoor(e)
	target.writes(3).kill()
	c.crashDoor(d)
	source.isShutOut(d)

	// The first VM's own takeover is not repeated, and the second one leaves before the first one returns.
	old := startVM(t, d, volumeName+"?takeover").writes(4)
	if !writesOnce(t, d, volumeName+"?takeover") {
		t.Fatal("the takeover has failed")
	}
	old.isShutOut(d)

	wantExit(t, d.command("snapshot", "create", volumeName+"@before"), 0)
	old = startVM(t, d, volumeName)
	wantExit(t, c.server("a").command("snapshot", "rollback", volumeName+"@before", "--yes", "--disconnect"), 0)
	if writesOnce(t, d, volumeName) {
		t.Fatal("a VM has written under a barred name")
	}
	wantExit(t, d.command("volume", "admit", volumeName, fmt.Sprint("unix:uid=", os.Getuid())), 0)
	startVM(t, d, volumeName).writes(5).kill()
	old.mayNotWrite() // it has only read, so it reconnects
}

func TestOldVMNeverReachesTheNextVolumeOfItsName(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}})
	a, d := c.server("a"), c.doors[0]
	wantExit(t, a.command("volume", "create", "web", "16MiB"), 0)
	old := startVM(t, d, "web").writes(1)
	d.kill()
	wantExit(t, a.command("volume", "remove", "web", "--yes", "--disconnect"), 0)
	wantExit(t, a.command("volume", "create", "web", "16MiB"), 0)
	d.start()
	c.awaitDoor(d)
	old.isShutOut(d)

	vm := startVM(t, d, "web").writes(2)
	c.crashDoor(d)
	wantExit(t, a.command("volume", "rename", "web", "web-old"), 0)
	wantExit(t, a.command("volume", "create", "web", "16MiB"), 3)
	vm.writes(3).kill()
	c.await(soon, "the old name is free", func() (bool, string) {
		o := a.command("volume", "create", "web", "16MiB")
		return o.code == 0, o.String()
	})
}

func TestVMsWithoutNamesShareASharedVolume(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{doors: []string{"d"}, shared: true})
	first, second := startVM(t, c.doors[0], volumeName), startVM(t, c.doors[0], volumeName)
	for i := range 2 {
		first.writes(i)
		second.writes(i)
	}
}

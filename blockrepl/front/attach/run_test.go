package attach

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"golang.org/x/sys/unix"
)

// A restarted program named the volume's new size for a device that had the old one, and left
// it so: the file system had to be unmounted.
func TestAttachGrowsAMountedDeviceWithoutReconnecting(t *testing.T) {
	r := startServer(t)
	k := newFakeKernel(t)
	p := k.attach(false, r.addr)
	p.awaitLine("is vol0 at " + string(r.addr) + ", 1 MiB")
	k.others(func() { k.openers = 1 })
	k.put("proc/1/mountinfo", "36 35 0:0 / /srv rw - ext4 "+k.device().path+" rw\n")
	p.stop()
	if code, text := p.wait(); code != term.ExitError || !strings.Contains(text, "mounted on /srv) and stays attached") {
		t.Errorf("stopped with the device mounted: exit %d, %q", code, text)
	}
	if err := k.write(0); err != nil {
		t.Fatalf("write after the program's end: %v", err)
	}
	r.resizeTo(2 << 20)
	p = k.attach(false, r.addr)
	p.awaitLine("is vol0 over the connection that it had, 1 MiB")
	p.awaitLine("has 2 MiB now (1 MiB before)")
	if got := k.device().size(); got != 2<<20 {
		t.Errorf("the device has %d bytes, want 2 MiB", got)
	}
	if err := k.write(2<<20 - sectorBytes); err != nil {
		t.Errorf("write beyond the old end: %v", err)
	}
	if k.sockets != 1 {
		t.Errorf("the kernel took %d connections, want the first one only", k.sockets)
	}
	os.Remove(filepath.Join(k.dir, "proc/1/mountinfo"))
	k.others(func() { k.openers = 0 })
	p.stop()
	p.awaitLine("is detached")
	if code, text := p.wait(); code != 0 || k.device().attached() {
		t.Errorf("stopped with the device unused: exit %d, %q, attached %v", code, text, k.device().attached())
	}
}

// O_EXCL sees mounts only: a database or a virtual machine lost its disk.
func TestAttachAllowsRequestsOfAMegabyte(t *testing.T) {
	r := startServer(t)
	for limit, want := range map[string]string{"128\n": "1024", "4096\n": "4096\n"} {
		k := newFakeKernel(t)
		k.put("sys/nbd0/queue/max_sectors_kb", limit)
		p := k.attach(false, r.addr)
		p.awaitLine("is vol0")
		if got, err := os.ReadFile(k.device().file("queue/max_sectors_kb")); string(got) != want {
			t.Errorf("a limit of %q became %q, %v; want %q", limit, got, err, want)
		}
		p.stop()
		p.wait()
	}
}

func TestAttachStaysWhileTheDeviceIsOpen(t *testing.T) {
	r := startServer(t)
	k := newFakeKernel(t)
	p := k.attach(false, r.addr)
	p.awaitLine("is vol0")
	k.others(func() { k.openers = 1 })
	p.stop()
	if code, text := p.wait(); code != term.ExitError || !strings.Contains(text, "cannot name) and stays attached") {
		t.Errorf("stopped with the device open: exit %d, %q", code, text)
	}
	k.others(func() {
		if k.openers = 0; !k.bound || k.atClose {
			t.Errorf("attached %v, disconnects when it is closed %v; want it attached for good", k.bound, k.atClose)
		}
	})
}

// `blockrepl attach nbd1` opened a file of that name, took its absence for "nobody uses it",
// and detached below a mounted file system.
func TestAttachStaysWhenTheDevicesUsersAreUnknown(t *testing.T) {
	r := startServer(t)
	for name, spoil := range map[string]func(k *fakeKernel){
		"no node":           func(k *fakeKernel) { os.Remove(k.device().path) },
		"another's node":    func(k *fakeKernel) { k.put("sys/nbd0/dev", "43:0") },
		"no number in /sys": func(k *fakeKernel) { os.Remove(filepath.Join(k.dir, "sys/nbd0/dev")) },
	} {
		k := newFakeKernel(t)
		p := k.attach(false, r.addr)
		p.awaitLine("is vol0")
		spoil(k)
		p.stop()
		if code, text := p.wait(); code != term.ExitError || !strings.Contains(text, "stays attached, because nobody can tell") || !k.bound {
			t.Errorf("%s: exit %d, %q, attached %v", name, code, text, k.bound)
		}
	}
}

// The first open of a device makes the kernel read from it. When that open happened on exit with no server
// left, the process hung and could not be killed.
func TestAttachOpensItsDeviceWhileAServerAnswers(t *testing.T) {
	r := startServer(t)
	k := newFakeKernel(t)
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		t.Fatal(err)
	}
	opens := os.NewFile(uintptr(fd), "opens")
	defer opens.Close()
	if _, err := unix.InotifyAddWatch(fd, k.device().path, unix.IN_OPEN); err != nil {
		t.Fatal(err)
	}
	k.attach(false, r.addr).awaitLine("is vol0")
	if err := opens.SetReadDeadline(time.Now().Add(cmdtest.Timeout / 2)); err != nil {
		t.Fatal(err)
	}
	if _, err := opens.Read(make([]byte, 4096)); err != nil {
		t.Errorf("the device is not opened: %v", err)
	}
}

func TestAttachMovesToAnotherServerWhenAConnectionDies(t *testing.T) {
	a, b := twoServers(t)
	k := newFakeKernel(t)
	p := k.attach(false, a.addr, b.addr)
	p.awaitLine("is vol0 at " + string(a.addr))
	k.die()
	p.awaitLine("connection to " + string(a.addr) + " died")
	p.awaitLine("continues at " + string(b.addr))
	if err := k.write(0); err != nil {
		t.Error(err)
	}
	k.others(k.drop) // as by ioctl: no event, and the device stays
	p.awaitLine("connection to " + string(b.addr) + " died")
	p.awaitLine("continues at " + string(a.addr))
}

// A stopped server keeps its connections, and requests waited until the kernel's time-out for them.
func TestAttachLeavesAHungServer(t *testing.T) {
	a, b := twoServers(t)
	k := newFakeKernel(t)
	p := k.attach(false, a.addr, b.addr)
	p.awaitLine("is vol0 at " + string(a.addr))
	a.hangs.Store(true)
	k.put("sys/nbd0/stat", "5 0 0 0 6 0 0 0 1 0 0 7 0 0 0 8 0\n") // a request waits
	p.awaitLine(string(a.addr) + " does not answer; trying " + string(b.addr) + ", which serves vol0")
	k.die()
	p.awaitLine("continues at " + string(b.addr))
	if err := k.write(0); err != nil {
		t.Error(err)
	}
}

// Requests are resent only after --request-timeout, so it must be short without disconnecting slow servers.
func TestKernelResendsSoonAndKeepsSlowServers(t *testing.T) {
	r := startServer(t)
	k := newFakeKernel(t)
	check := func(when string) {
		t.Helper()
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		var ends time.Duration
		var looks []byte
		for end := time.Now().Add(cmdtest.Timeout / 2); time.Now().Before(end); <-tick.C {
			k.others(func() { looks, _ = os.ReadFile(k.device().file("queue/io_timeout")); ends = k.timeout })
			if string(looks) == "10000" && ends == 0 {
				return
			}
		}
		t.Errorf("%s: the kernel looks at requests each %s ms and ends connections after %v; want 10000 and never", when, looks, ends)
	}
	p := k.attach(false, r.addr)
	p.awaitLine("is vol0")
	check("attached")
	k.others(func() { k.openers = 1 })
	p.stop()
	p.wait()
	k.others(k.drop)
	p = k.attach(false, r.addr)
	p.awaitLine("is vol0 at")
	check("taken over from the program before")
	k.die()
	p.awaitLine("continues at")
	if err := k.write(0); err != nil {
		t.Error(err)
	}
}

// Bug: the first failover after a restart waited 10 s for the kernel's timer, and 5 s more for a hung server.
func TestFirstFailoverAfterARestartIsQuick(t *testing.T) {
	a, b := twoServers(t)
	k := newFakeKernel(t)
	start := func(says string, servers ...client.Addr) *program {
		p := k.attachAs(func(at *attachment) { at.Timeout = 0 }, false, servers...)
		p.awaitLine(says)
		return p
	}
	wantTimeout := func(when string, want ...time.Duration) {
		t.Helper()
		k.others(func() {
			if !slices.Contains(want, k.timeout) {
				t.Errorf("%s the kernel ends a connection after %v, want one of %v", when, k.timeout, want)
			}
		})
	}
	p := start("is vol0 at", b.addr)
	k.others(func() { k.openers = 1 })
	for range 2 {
		p.stop()
		p.wait()
		wantTimeout("without the program", 0)
		p = start("over the connection that it had", a.addr, b.addr)
		wantTimeout("after a restart", time.Second)
	}
	b.hangs.Store(true)
	k.die()
	p.awaitLine("continues at " + string(a.addr))
	wantTimeout("after the failover", slowServerTimeout, 0) // or no request to a slow server would ever complete
}

func TestAttachNoticesThatAnotherProgramDetachedTheDevice(t *testing.T) {
	r := startServer(t)
	k := newFakeKernel(t)
	p := k.attach(false, r.addr)
	p.awaitLine("is vol0")
	k.others(k.disconnect)
	p.awaitLine("was detached by another program")
	if code, text := p.wait(); code != 0 {
		t.Errorf("exit %d, %q", code, text)
	}

	p = k.attach(false, r.addr)
	p.awaitLine("is vol0")
	k.put("proc/1/mountinfo", "36 35 0:0 / /srv rw - ext4 /dev/x rw\n")
	k.others(func() {
		k.openers = 1
		k.disconnect()
	})
	if code, text := p.wait(); code != term.ExitError || !strings.Contains(text, "mounted on /srv): requests to it fail; end that") {
		t.Errorf("below a mounted file system: exit %d, %q", code, text)
	}
	// systemd starts it again: it waits for the umount.
	p = k.attach(true, r.addr)
	p.awaitLine("detached, but is still in use (mounted on /srv)")
	os.Remove(filepath.Join(k.dir, "proc/1/mountinfo"))
	k.others(func() {
		k.openers = 0
		k.disconnect()
	})
	p.awaitLine("is vol0 at")

	k.others(func() {
		k.disconnect()
		k.bound = true
		k.put("sys/nbd0/pid", "1")
		k.put("sys/nbd0/backend", "\n") // nbd-client sets no backend identifier
	})
	if code, text := p.wait(); code != term.ExitError || !strings.Contains(text, "attached to something else") {
		t.Errorf("taken by another program: exit %d, %q", code, text)
	}
	if code, text := k.attach(false, r.addr).wait(); code != term.ExitError || !strings.Contains(text, "another program has it attached") {
		t.Errorf("a device that is taken: exit %d, %q", code, text)
	}
}

// Servers that came up later than the client left its mount failed for good.
func TestAttachUnderSystemdWaitsForTheFirstServer(t *testing.T) {
	k := newFakeKernel(t)
	late := client.Addr("unix:" + filepath.Join(t.TempDir(), "late.sock"))
	if code, text := k.attach(false, late).wait(); code != term.ExitError || !strings.Contains(text, "late.sock") {
		t.Errorf("for an operator: exit %d, %q", code, text)
	}
	p := k.attach(true, late)
	p.awaitLine("waits: no server serves vol0 (" + string(late))
	r := startServer(t)
	if err := os.Symlink(r.addr.Target(), late.Target()); err != nil {
		t.Fatal(err)
	}
	p.awaitLine("is vol0 at")

	p = newFakeKernel(t).attach(true, client.Addr("unix:/nowhere/nbd.sock"))
	p.awaitLine("waits")
	p.stop()
	if code, text := p.wait(); code != 0 {
		t.Errorf("stopped while it waits: exit %d, %q", code, text)
	}
}

func TestParseDevice(t *testing.T) {
	for _, name := range []string{"nbd1", "/dev/nbd1"} {
		if d, err := parseDevice(name); err != nil || d.path != "/dev/nbd1" || d.index != 1 {
			t.Errorf("device %q: %+v, %v", name, d, err)
		}
	}
}

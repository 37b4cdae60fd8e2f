package attach

import (
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestDeviceUsersAreListed(t *testing.T) {
	k := newFakeKernel(t)
	d := k.device()
	d.path = "/dev/nbd0"
	k.put("sys/nbd0/dev", "43:0\n")
	k.put("sys/nbd0/nbd0p1/dev", "43:1\n")
	for _, tt := range []struct {
		file, text, want string
	}{
		{"proc/7/mountinfo", "36 35 43:0 / /srv rw shared:1 - ext4 /dev/nbd0 rw\n", "mounted on /srv"},
		{"proc/7/mountinfo", "36 35 43:1 / /srv rw - ext4 /dev/root rw\n", "mounted on /srv"},
		{"proc/7/mountinfo", "36 35 0:41 / /srv rw - btrfs /dev/nbd0 rw\n", "mounted on /srv"},
		{"proc/7/mountinfo", "36 35 43:0 / /srv/my\\040disk rw - ext4 /dev/nbd0 rw\n", "mounted on /srv/my disk"},
		{"proc/7/mountinfo", "35 1 0:40 / / rw - overlay  " + strings.Repeat("lowerdir+=/layer,", 5000) + "rw\n36 35 43:0 / /srv rw - ext4 /dev/nbd0 rw\n", "mounted on /srv"},
		{"proc/7/mountinfo", "36 35 43:16 / /srv rw - ext4 /dev/nbd01 rw\n", ""},
		{"proc/7/mountinfo", "36 35\n\n36 35 43:0 / /srv rw -\n", ""},
		{"proc/swaps", "Filename Type Size\n/dev/nbd0p1 partition 8 0 -2\n", "swap on /dev/nbd0p1"},
		{"proc/swaps", "Filename Type Size\n/dev/nbd01 partition 8 0 -2\n", ""},
		{"sys/nbd0/holders/dm-3", "", "below dm-3"},
		{"sys/nbd0/nbd0p1/holders/md0", "", "below md0"},
		{"sys/loop4/loop/backing_file", "/dev/nbd0\n", "below loop4"},
		{"sys/loop4/loop/backing_file", "/srv/image\n", ""},
	} {
		k.put(tt.file, tt.text)
		names, lasting := d.users()
		if got := strings.Join(names, "; "); got != tt.want || lasting != (tt.want != "") {
			t.Errorf("%s %q: used %q, lasting %v, want %q", tt.file, tt.text, got, lasting, tt.want)
		}
		os.Remove(filepath.Join(k.dir, tt.file))
	}
}

// A database, or a virtual machine, opens the device by any name, and holds it without a mount.
func TestProgramsHoldingADeviceOpenAreListed(t *testing.T) {
	k := newFakeKernel(t)
	node := filepath.Join(k.dir, "vda")
	if err := unix.Mknod(node, unix.S_IFBLK|0o600, int(unix.Mkdev(43, 0))); err != nil {
		t.Skip("makes a device node:", err)
	}
	k.put("sys/nbd0/dev", "43:0\n")
	k.put("proc/70/comm", "postgres\n")
	k.put("proc/70/fd/3", "")
	if err := os.Symlink(node, filepath.Join(k.dir, "proc/70/fd/4")); err != nil {
		t.Fatal(err)
	}
	names, lasting := k.device().users()
	if want := []string{"open in postgres (process 70)"}; !slices.Equal(names, want) || lasting {
		t.Errorf("used %q, lasting %v, want %q", names, lasting, want)
	}
	if got := usersText([]string{"1", "2", "3", "4", "5", "6"}); got != "1, 2, 3, 4, and 2 more" {
		t.Errorf("many users are listed as %q", got)
	}
}

// Growing a device whose requests hang hangs in the kernel, which then takes no connection.
func TestDeviceWithHungRequestsIsNotGrown(t *testing.T) {
	k := newFakeKernel(t)
	a := &attachment{device: k.device(), Options: Options{Volume: "vol0", Client: "db1", Out: io.Discard}, kernel: k.open(t.Context())}
	k.others(func() { k.bound, k.backendID, k.size = true, a.backend(), 1<<20 })
	for _, tt := range []struct {
		stat string
		want int64
	}{
		{"5 0 0 0 6 0 0 0 2 0 0 7 0 0 0 8 0\n", 1 << 20},
		{"5 0 0 0 6 0 0 0 0 0 0 7 0 0 0 8 0\n", 2 << 20},
	} {
		k.put("sys/nbd0/size", "2048")
		k.put("sys/nbd0/stat", tt.stat)
		if a.grow(2 << 20); a.device.size() != tt.want {
			t.Errorf("%q: the device has %d bytes, want %d", tt.stat, a.device.size(), tt.want)
		}
	}
	k.put("sys/nbd0/stat", "5 0 0 0 6 0 0 0 2 0 0 7 0 0 0 8 0\n")
	done, open := k.device().requests()
	if done != 26 || open != 2 {
		t.Errorf("%d requests done, %d open, want 26 and 2", done, open)
	}
}

// In a network namespace, Linux 6.1 hides the driver and 6.12 never reports a dead connection.
func TestAttachFindsTheHostsNetwork(t *testing.T) {
	k := newFakeKernel(t)
	look := func() (*os.File, error) { return hostNetwork(filepath.Join(k.dir, "proc")) }
	if f, err := look(); f != nil || err != nil {
		t.Errorf("without /proc/sys: %v, %v, want to continue", f, err)
	}
	k.put("proc/sys/net/core/somaxconn", "")
	k.put("proc/self/ns/net", "")
	if _, err := look(); err == nil || !strings.Contains(err.Error(), "its own network namespace") || !strings.Contains(err.Error(), "--network host") {
		t.Errorf("in a container that sees nothing of the host: %v", err)
	}
	if err := os.MkdirAll(filepath.Join(k.dir, "proc/1/ns"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Link(filepath.Join(k.dir, "proc/self/ns/net"), filepath.Join(k.dir, "proc/1/ns/net")); err != nil {
		t.Fatal(err)
	}
	if _, err := look(); err == nil || !strings.Contains(err.Error(), "process 1 is in the same network namespace") {
		t.Errorf("in a container with processes of its own: %v", err)
	}
	os.Remove(filepath.Join(k.dir, "proc/1/ns/net"))
	k.put("proc/1/ns/net", "")
	f, err := look()
	if f == nil || err != nil {
		t.Errorf("with ip netns exec: %v, %v, want the host's", f, err)
	}
	f.Close()
	k.put("proc/sys/net/core/netdev_budget", "")
	if f, err := look(); f != nil || err != nil {
		t.Errorf("on the host: %v, %v, want nothing to enter", f, err)
	}
}

// TCP_USER_TIMEOUT disconnected a merely busy server every 6 to 9 s, after 80 MB each time.
func TestOnlyKeepalivesEndAnIdleConnection(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	c, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, silence := range []time.Duration{2 * time.Second, 4 * time.Second, silenceMax} {
		f, err := kernelSocket(c, silence)
		if err != nil {
			t.Fatal(err)
		}
		option := func(level, name int) time.Duration {
			n, optErr := unix.GetsockoptInt(int(f.Fd()), level, name)
			err = errors.Join(err, optErr)
			return time.Duration(n)
		}
		on := option(unix.SOL_SOCKET, unix.SO_KEEPALIVE)
		dead := (option(unix.IPPROTO_TCP, unix.TCP_KEEPIDLE) + option(unix.IPPROTO_TCP, unix.TCP_KEEPINTVL)*option(unix.IPPROTO_TCP, unix.TCP_KEEPCNT)) * time.Second
		if user := option(unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); err != nil || on != 1 || dead != silence || user != 0 {
			t.Errorf("--silence %s: ended after %s idle, and %d ms with data under way, want that never; %v", silence, dead, user, err)
		}
		f.Close()
	}
}

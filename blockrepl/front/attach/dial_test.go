package attach

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
	"golang.org/x/sys/unix"
)

func TestAttachNegotiatesWithAServer(t *testing.T) {
	dir := t.TempDir()
	notify, next := cmdtest.NotifySocket(t)
	door := client.Addr("unix:" + filepath.Join(dir, "nbd.sock"))
	s := cmdtest.Start(t, []string{"NOTIFY_SOCKET=" + notify}, "serve", "--cluster", "lab", "--id", "a", "--data", filepath.Join(dir, "data"),
		"--nbd", string(door), "--peers", "127.0.0.1:0", "--admin", "unix:"+filepath.Join(dir, "admin.sock"), "--volume", "vol0 size=1MiB")
	if got := next(); got != "READY=1" {
		t.Fatalf("message %q", got)
	}
	conn, err := dialNBD(t.Context(), door, "", "vol0?client=db1&token=7", time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if conn.info.Size != 1<<20 || conn.info.ReadOnly() {
		t.Errorf("export: %+v, want 1 MiB, writable", conn.info)
	}
	if dropped := conn.info.Flags ^ kernelFlags(conn.info); dropped != flushFlags {
		t.Errorf("the kernel does not get the flags %#x, want %#x", dropped, flushFlags)
	}
	reader, err := dialNBD(t.Context(), door, "", "vol0?client=db2&token=8&readonly", time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if !reader.info.ReadOnly() {
		t.Error("what was asked for as read-only is writable")
	}
	if _, err := dialNBD(t.Context(), door, "", "vol1", time.Second); err == nil || !strings.Contains(err.Error(), "no such volume") {
		t.Errorf("unknown volume: %v", err)
	}
	conn.sockets.close()
	reader.sockets.close()
	if code := s.Stop(t, syscall.SIGTERM); code != 0 {
		t.Errorf("SIGTERM: exit %d", code)
	}
}

func TestAttachGivesAdviceOnARefusal(t *testing.T) {
	for _, tt := range []struct {
		kind       nbdclient.RefusalKind
		text, want string
	}{
		{nbdclient.TLSRequired, "", "wants TLS, which the kernel's driver does not speak: use a tunnel"},
		{nbdclient.UnknownExport, "x", "no such volume"},
		{nbdclient.NotPermitted, "no\nway", `refused (NBD error 2): "no\nway"`},
	} {
		if err := refusedNBD(&nbdclient.Refusal{Kind: tt.kind, Text: tt.text}); !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v, want %q", err, tt.want)
		}
	}
}

func TestForeignServerKeepsItsFlushes(t *testing.T) {
	if got := kernelFlags(nbdclient.Export{Flags: 1 | flushFlags, Description: "a cache"}); got != 1|flushFlags {
		t.Errorf("flags %#x", got)
	}
}

// polled reports whether an epoll instance of this process watches the descriptor.
func polled(t *testing.T, fd uintptr) bool {
	t.Helper()
	infos, err := filepath.Glob("/proc/self/fdinfo/*")
	if err != nil {
		t.Fatal(err)
	}
	watch := regexp.MustCompile(fmt.Sprintf(`(?m)^tfd:\s+%d\s`, fd))
	for _, name := range infos {
		if info, _ := os.ReadFile(name); watch.Match(info) { // it may have been closed meanwhile
			return true
		}
	}
	return false
}

// Bug: each reply to the kernel also woke attach.
func TestKernelSocketIsNotPolled(t *testing.T) {
	for network, addr := range map[string]string{"tcp": "127.0.0.1:0", "unix": filepath.Join(t.TempDir(), "s")} {
		ln, err := net.Listen(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		c, err := net.Dial(network, ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		socket, err := kernelSocket(c, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		if polled(t, socket.Fd()) {
			t.Errorf("%s: the poller watches the kernel's socket", network)
		}
	}
}

// Bug: a signal interrupted a send that waited for space, and the kernel failed its request at the next failover.
func TestSendToAHungServerNeverWaits(t *testing.T) {
	for network, addr := range map[string]string{"tcp": "127.0.0.1:0", "unix": filepath.Join(t.TempDir(), "s")} {
		ln, err := net.Listen(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		c, err := net.Dial(network, ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		socket, err := kernelSocket(c, time.Second)
		if err = errors.Join(err, c.Close()); err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		request, warning := make([]byte, requestKiB<<10), sockets{socket}.smallBuffer()
		sent := 0
		for ; sent < 128; sent++ {
			if n, _ := unix.SendmsgN(int(socket.Fd()), request, nil, nil, unix.MSG_DONTWAIT); n < len(request) {
				break
			}
		}
		mayForce := unix.SetsockoptInt(int(socket.Fd()), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 4096) == nil
		if mayForce && (sent < 128 || warning != "") || sent < 128 && warning == "" {
			t.Errorf("%s: %d requests of 128 were sent, with the warning %q; CAP_NET_ADMIN: %v", network, sent, warning, mayForce)
		}
	}
}

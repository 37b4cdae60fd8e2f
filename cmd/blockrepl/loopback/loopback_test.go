package loopback

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// stranger and club are a user and a group that no host has.
const stranger, club = 3_999_001, 3_999_002

func needRoot(t *testing.T) {
	t.Helper()
	f, err := os.CreateTemp(t.TempDir(), "")
	if err != nil || errors.Join(f.Chown(stranger, club), f.Close()) != nil {
		t.Skip("needs root, for sockets of other users")
	}
}

func listenAt(t *testing.T, addr string) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln
}

// dialAs connects a socket of uid to ln's port at ip, in that address's family.
func dialAs(t *testing.T, uid int, ip string, ln net.Listener) *os.File {
	t.Helper()
	addr, port := netip.MustParseAddr(ip), ln.Addr().(*net.TCPAddr).Port
	family, to := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: addr.As16(), Port: port})
	if addr.Is4() {
		family, to = unix.AF_INET, &unix.SockaddrInet4{Addr: addr.As4(), Port: port}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Skip(err)
	}
	f := os.NewFile(uintptr(fd), ip)
	t.Cleanup(func() { f.Close() })
	if err := errors.Join(f.Chown(uid, -1), unix.Connect(fd, to)); err != nil {
		t.Fatal(err)
	}
	return f
}

func accept(t *testing.T, ln net.Listener) net.Conn {
	t.Helper()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestOwnerIsFoundInEveryAddressFamily(t *testing.T) {
	needRoot(t)
	for _, c := range []struct{ listen, dial string }{
		{"127.0.0.1:0", "127.0.0.1"}, {"127.0.0.1:0", "::ffff:127.0.0.1"}, {"127.0.0.2:0", "127.0.0.2"},
		{"[::1]:0", "::1"}, {"[::]:0", "127.0.0.1"}, {"[::]:0", "::ffff:127.0.0.1"},
	} {
		t.Run(c.dial+" to "+c.listen, func(t *testing.T) {
			ln := listenAt(t, c.listen)
			dialAs(t, stranger, c.dial, ln)
			conn := accept(t, ln)
			if err := (Rule{UID: stranger, Mode: 0o600}).Check(t.Context(), conn); err != nil {
				t.Errorf("the owner is refused: %v", err)
			}
			if e, ok := errors.AsType[*DeniedError](Rule{Mode: 0o600}.Check(t.Context(), conn)); !ok || e.User != strconv.Itoa(stranger) {
				t.Errorf("got %v, want a refusal of %d", e, stranger)
			}
		})
	}
}

func TestOwnerIsToldFromAnotherUserWithTheSamePorts(t *testing.T) {
	needRoot(t)
	ln := listenAt(t, "127.0.0.1:0")
	from := &net.TCPAddr{}
	users := map[net.Conn]int{}
	for i, uid := range []int{stranger, 0} {
		from.IP = net.IPv4(127, 0, 0, byte(2+i))
		dialer := net.Dialer{LocalAddr: from, Control: func(_, _ string, raw syscall.RawConn) error {
			return raw.Control(func(fd uintptr) { _ = unix.Fchown(int(fd), uid, -1) }) // a failure shows as a wrong owner
		}}
		client, err := dialer.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		from.Port = client.LocalAddr().(*net.TCPAddr).Port
		users[accept(t, ln)] = uid
	}
	for conn, want := range users {
		if got, err := ownerOf(conn.(*net.TCPConn)); err != nil || got.uid != want {
			t.Errorf("%s belongs to %d (%v), want %d", conn.RemoteAddr(), got.uid, err, want)
		}
	}
}

// A whole command fits into the socket's buffer, and the kernel reports root as the owner of a closed socket.
func TestClosedSocketIsRefused(t *testing.T) {
	ln := listenAt(t, "127.0.0.1:0")
	rule := Rule{UID: os.Geteuid(), Mode: 0o600}
	for _, c := range []struct {
		name string
		end  func(*net.TCPConn) error
		want error
	}{
		{"closed", (*net.TCPConn).Close, ErrClosed},
		{"reset", func(c *net.TCPConn) error { return errors.Join(c.SetLinger(0), c.Close()) }, ErrClosed},
		{"still reading", (*net.TCPConn).CloseWrite, nil},
	} {
		client, err := net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		conn := accept(t, ln)
		if err := c.end(client); err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, conn) // until the end has arrived
		if got := rule.Check(t.Context(), conn); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestRuleDecidesAsTheModeOfASocketDoes(t *testing.T) {
	for _, c := range []struct {
		mode                       os.FileMode
		root, owner, member, other bool
	}{
		{0o600, true, true, false, false}, {0o660, true, true, true, false}, {0o666, true, true, true, true},
		{0o644, true, true, false, false}, {0o060, true, false, true, false}, {0o606, true, true, false, true},
	} {
		r := Rule{UID: 7, Mode: c.mode}
		yes, no := func() bool { return true }, func() bool { return false }
		if got, want := [4]bool{r.admits(0, no), r.admits(7, yes), r.admits(8, yes), r.admits(8, no)}, [4]bool{c.root, c.owner, c.member, c.other}; got != want {
			t.Errorf("mode %o: got %v, want %v", c.mode, got, want)
		}
	}
}

func TestListedMemberOfTheGroupIsAdmitted(t *testing.T) {
	needRoot(t)
	u, err := user.Lookup("nobody")
	if err != nil {
		t.Skip(err)
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	ln := listenAt(t, "127.0.0.1:0")
	dialAs(t, uid, "127.0.0.1", ln)
	conn := accept(t, ln)
	if err := (Rule{GID: gid, Mode: 0o660}).Check(t.Context(), conn); err != nil {
		t.Errorf("a member is refused: %v", err)
	}
	if err := (Rule{GID: club, Mode: 0o660}).Check(t.Context(), conn); err == nil || !strings.Contains(err.Error(), "the group "+strconv.Itoa(club)) {
		t.Errorf("got %v, want a refusal that names the group", err)
	}
}

func TestSupplementaryGroupCountsOnlyForTheProcessThatHasIt(t *testing.T) {
	needRoot(t)
	ln := listenAt(t, "127.0.0.1:0")
	var conns []net.Conn
	for _, groups := range [][]uint32{{club}, {}} {
		cmd := exec.Command("cat")
		cmd.Stdin, cmd.Dir = dialAs(t, stranger, "127.0.0.1", ln), "/"
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: stranger, Gid: stranger, Groups: groups}}
		if err := cmd.Start(); err != nil {
			t.Skip(err)
		}
		t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
		conns = append(conns, accept(t, ln))
	}
	rule := Rule{GID: club, Mode: 0o660}
	if with, without := rule.Check(t.Context(), conns[0]), rule.Check(t.Context(), conns[1]); with != nil || without == nil {
		t.Errorf("with the group: %v; without it: %v", with, without)
	}
}

func TestRefusedUserCannotCrowdOthersOut(t *testing.T) {
	needRoot(t)
	refusals, done := make(chan error, 3*asidePerUser), make(chan struct{})
	ln := Listen(listenAt(t, "127.0.0.1:0"), Rule{Mode: 0o600}, func(_ net.Conn, err error) {
		refusals <- err
		<-done
	})
	for range cap(refusals) {
		dialAs(t, stranger, "127.0.0.1", ln)
	}
	dialAs(t, 0, "127.0.0.1", ln)
	if o, err := ownerOf(accept(t, ln).(*net.TCPConn)); err != nil || o.uid != 0 {
		t.Errorf("the first admitted connection belongs to %d (%v), want root", o.uid, err)
	}
	for range asidePerUser {
		<-refusals
	}
	close(done)
	if ln.Close(); len(refusals) > 0 {
		t.Errorf("%d connections beyond the bound were kept", len(refusals))
	}
}

package daemon

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// guarded returns a port of a server with the default configuration, and a dialler whose sockets belong to another user.
func guarded(t *testing.T) (*localUsers, net.Listener, *net.Dialer) {
	t.Helper()
	const stranger = 3_999_001
	if os.Chown(t.TempDir(), stranger, -1) != nil {
		t.Skip("needs root, for sockets of another user")
	}
	cfg := config.Default()
	cfg.NBDSocket.Owner = ":disk"
	users, err := newLocalUsers(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Skip(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return users, ln, &net.Dialer{Control: func(_, _ string, c syscall.RawConn) (err error) {
		return errors.Join(c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), stranger, -1) }), err)
	}}
}

func TestRefusedNBDClientLearnsTheGroup(t *testing.T) {
	users, ln, stranger := guarded(t)
	defer users.guard(listener{Listener: ln, service: "nbd"}).Close()
	conn, err := stranger.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c, err := nbdtest.NewClient(conn, nbdtest.FixedNewstyle)
	if err == nil {
		err = c.Go("vol0")
	}
	if err == nil || !strings.Contains(err.Error(), "usermod -aG disk") {
		t.Errorf("got %v, want the advice to join the group disk", err)
	}
}

func TestPortForCommandsAdmitsOnlyTheServersUser(t *testing.T) {
	users, ln, stranger := guarded(t)
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { operation.Answer(w, client.RetireReport{}) })}
	go func() { _ = srv.Serve(users.guard(listener{Listener: ln, service: "admin"})) }() // until Close
	defer srv.Close()
	send := func(d *net.Dialer) error {
		c := client.NewWithTransport("", &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return d.DialContext(ctx, "tcp", ln.Addr().String())
		}})
		defer c.Close()
		_, err := c.Retire(t.Context(), client.RetireRequest{Server: "b"})
		return err
	}
	if e, ok := errors.AsType[*client.CommandError](send(stranger)); !ok || e.Code != client.CodeRefused {
		t.Errorf("another user: got %v, want a refusal", e)
	}
	if err := send(new(net.Dialer)); err != nil {
		t.Errorf("the server's user: %v", err)
	}
}

func TestKeptClientOfARefusedUserIsNotResumed(t *testing.T) {
	users, ln, stranger := guarded(t)
	for _, d := range []*net.Dialer{stranger, {}} {
		ours := acceptFrom(t, ln, d)
		kept, err := ours.(*net.TCPConn).File()
		if err = errors.Join(err, ours.Close()); err != nil {
			t.Fatal(err)
		}
		defer kept.Close()
		if err := users.checkKept(t.Context(), kept); (err != nil) != (d == stranger) {
			t.Errorf("another user: %v, got %v", d == stranger, err)
		}
	}
}

func TestAnotherUserCannotActAsAServer(t *testing.T) {
	users, ln, stranger := guarded(t)
	for _, d := range []*net.Dialer{stranger, {}} {
		if err := users.admitPeer(t.Context(), acceptFrom(t, ln, d)); (err != nil) != (d == stranger) {
			t.Errorf("another user: %v, got %v", d == stranger, err)
		}
	}
}

// acceptFrom returns the server's end of a connection that d makes to ln.
func acceptFrom(t *testing.T, ln net.Listener, d *net.Dialer) net.Conn {
	t.Helper()
	theirs, err := d.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { theirs.Close() })
	ours, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ours.Close() })
	return ours
}

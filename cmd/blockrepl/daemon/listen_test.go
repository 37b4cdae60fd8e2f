package daemon

import (
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

func TestAddressInUseIsReportedPlainly(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	_, err = listen(t.Context(), "nbd", client.Addr(ln.Addr().String()), nil)
	if err == nil || !strings.Contains(err.Error(), "in use by another process") {
		t.Errorf("got %v", err)
	}
}

// oneClient is a socket on all addresses, to which one client connects.
type oneClient struct {
	net.Listener
	waiting net.Conn
}

func (l *oneClient) Addr() net.Addr { return tcpAddr("::") }

func (l *oneClient) Accept() (conn net.Conn, err error) {
	if conn, l.waiting = l.waiting, nil; conn == nil {
		err = net.ErrClosed
	}
	return conn, err
}

func TestSocketUnitOpensOnlyTheAddressesOfTheConfiguration(t *testing.T) {
	for _, c := range []struct {
		nbd  client.Addr
		at   string
		want bool
	}{
		{"127.0.0.1:10809", "192.0.2.1", false},
		{"unix:/run/nbd.sock", "::ffff:192.0.2.1", false},
		{"unix:/run/nbd.sock", "::ffff:127.0.0.1", true},
		{"192.0.2.1:10809", "::ffff:192.0.2.1", true},
		{"192.0.2.1:10809", "198.51.100.1", false},
		{"0.0.0.0:10809", "192.0.2.1", true},
		{"0.0.0.0:10809", "2001:db8::1", false},
		{":10809", "2001:db8::1", true},
	} {
		conn, _ := net.Pipe()
		passed := listener{Listener: &oneClient{waiting: madeUpConn{conn, c.at, "192.0.2.7"}}, service: "nbd"}
		open := &listeners{list: []listener{passed}}
		open.replace(t.Context(), &config.Config{NBD: []client.Addr{c.nbd}}, nil)
		if _, err := open.confine(passed, passed, slog.New(slog.DiscardHandler)).Accept(); (err == nil) != c.want {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

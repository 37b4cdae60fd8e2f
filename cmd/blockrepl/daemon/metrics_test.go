package daemon

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// madeUpConn is a connection that has only addresses.
type madeUpConn struct {
	net.Conn
	at, from string
}

func (c madeUpConn) LocalAddr() net.Addr  { return tcpAddr(c.at) }
func (c madeUpConn) RemoteAddr() net.Addr { return tcpAddr(c.from) }

func tcpAddr(host string) net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(host), 4000))
}

// showsMetrics reports whether a server with the configuration text answers a request on conn.
func showsMetrics(t *testing.T, text string, conn net.Conn, path string) (served bool) {
	t.Helper()
	cfg := config.Default()
	if err := cfg.Parse(text); err != nil {
		t.Fatal(err)
	}
	s := newMetricsServer(func() *config.Config { return cfg }, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served = true }))
	s.Handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(s.ConnContext(t.Context(), conn), http.MethodGet, path, nil))
	return served
}

func TestMetricsAddressAdmitsOnlyTheListedHosts(t *testing.T) {
	const some = `metrics_from = ["192.0.2.9", "2001:db8::/32"]`
	for _, c := range []struct {
		text, from, path string
		want             bool
	}{
		{"", "192.0.2.7", "/metrics", false},
		{"", "192.0.2.7", "/", false},
		{"", "192.0.2.7", "/healthz", true},
		{`loopback = "open"`, "192.0.2.7", "/metrics", false},
		{`metrics_from = ["127.0.0.1"]`, "192.0.2.7", "/metrics", false},
		{`metrics_from = ["127.0.0.1"]`, "192.0.2.1", "/metrics", true},
		{some, "192.0.2.7", "/v1/status", false},
		{some, "192.0.2.9", "/metrics", true},
		{some, "2001:db8::7", "/metrics", true},
	} {
		if got := showsMetrics(t, c.text, madeUpConn{at: "192.0.2.1", from: c.from}, c.path); got != c.want {
			t.Errorf("%+v: served is %v", c, got)
		}
	}
}

func TestMetricsAddressAdmitsAnotherLocalUserOnlyIfTold(t *testing.T) {
	_, ln, stranger := guarded(t)
	ln = admin.ListenMetrics(ln)
	if !showsMetrics(t, "", acceptFrom(t, ln, new(net.Dialer)), "/metrics") {
		t.Error("the server's user is refused")
	}
	for text, want := range map[string]bool{"": false, `metrics_from = ["192.0.2.9"]`: false, `metrics_from = ["127.0.0.1"]`: true, `loopback = "open"`: true} {
		if got := showsMetrics(t, text, acceptFrom(t, ln, stranger), "/metrics"); got != want {
			t.Errorf("with %q, another user is served: %v", text, got)
		}
	}
}

package daemon

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"

	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/loopback"
)

// Comes from: the metrics address, which asks for no certificate and shows every project. Does: admits only root, the
// server's user and the hosts in metrics_from. Goes to: the API.

type connKey struct{} // context key for a request's net.Conn

// newMetricsServer returns the HTTP server for the metrics address. Every host may use the health check, which shows no
// names.
func newMetricsServer(active func() *config.Config, api http.Handler) *http.Server {
	s := admin.NewMetricsServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn := r.Context().Value(connKey{}).(net.Conn)
		if r.URL.Path == "/healthz" || mayReadMetrics(active(), conn) {
			api.ServeHTTP(w, r)
			return
		}
		admin.Refuse(w, fmt.Sprintf("host %s may not read the metrics address", hostOf(conn.RemoteAddr())),
			"add the host to metrics_from in the server's configuration, and reload the server")
	}))
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, conn)
	}
	return s
}

// mayReadMetrics decides on a connection to the metrics address. In metrics_from, 127.0.0.1 stands for this host at any
// of its addresses.
func mayReadMetrics(c *config.Config, conn net.Conn) bool {
	from := hostOf(conn.RemoteAddr())
	switch ownHost := from.IsLoopback() || from == hostOf(conn.LocalAddr()); {
	case conn.LocalAddr().Network() == "unix", c.ShowsMetricsTo(from):
		return true
	case !ownHost:
		return false
	case c.Loopback == config.LoopbackOpen, c.ShowsMetricsTo(netip.AddrFrom4([4]byte{127, 0, 0, 1})):
		return true
	}
	uid, _, err := loopback.User(conn)
	return err == nil && (uid == 0 || uid == os.Geteuid())
}

// hostOf returns the IP address of a TCP address, or the zero value for a unix socket.
func hostOf(addr net.Addr) netip.Addr {
	if tcp, ok := addr.(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}

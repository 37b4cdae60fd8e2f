package daemon

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: an NBD socket that systemd holds, perhaps on all addresses. Does: closes the connections to an address
// that the key nbd does not name, so that only the configuration opens the volumes to a network. Goes to: the NBD server.

// confine returns accepted, which yields the connections of ln, without those that the key nbd does not allow.
func (l *listeners) confine(ln listener, accepted net.Listener, log *slog.Logger) net.Listener {
	if ln.addr != "" || ln.Addr().Network() != "tcp" {
		return accepted
	}
	now := clock.New().Now
	var lines loglimit.Lines
	return &filteredListener{accepted, func(conn net.Conn) bool {
		if l.servesNBDAt(hostOf(conn.LocalAddr())) {
			return true
		}
		if left, ok := lines.Pass(now(), ""); ok {
			log.Warn("client refused at an address that only the socket unit opens; to admit clients there, add it to the key nbd, and reload",
				"addr", conn.LocalAddr().String(), "from", conn.RemoteAddr().String(), "unlogged", left)
		}
		return false
	}}
}

// servesNBDAt reports whether at is on loopback, or is one of the addresses that the key nbd names.
func (l *listeners) servesNBDAt(at netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return at.IsLoopback() || slices.ContainsFunc(l.nbdHosts, func(named netip.Addr) bool {
		return named == at || named == netip.IPv6Unspecified() || named == netip.IPv4Unspecified() && at.Is4()
	})
}

// resolveHosts returns the IP addresses in a list of addresses to listen at. A name that does not resolve opens nothing.
func resolveHosts(ctx context.Context, list []client.Addr) (hosts []netip.Addr) {
	for _, addr := range list {
		host, _, err := net.SplitHostPort(string(addr))
		switch {
		case err != nil || addr.Local():
		case host == "":
			hosts = append(hosts, netip.IPv6Unspecified())
		default:
			found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
			for _, ip := range found {
				hosts = append(hosts, ip.Unmap().WithZone(""))
			}
		}
	}
	return hosts
}

// filteredListener closes the connections that admit rejects.
type filteredListener struct {
	net.Listener
	admit func(net.Conn) bool
}

// Accept implements net.Listener.
func (l *filteredListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || l.admit(conn) {
			return conn, err
		}
		conn.Close()
	}
}

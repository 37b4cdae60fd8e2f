package setup

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"golang.org/x/sys/unix"
)

// serversMax bounds the servers of the first volume. Further servers join later.
const serversMax = 7

// hostsMax bounds the servers and doors (proxies) of a new cluster together, because setup gives each a single
// letter as its id.
const hostsMax = 26

// SetHosts names the servers a, b, c and so on, and then the doors. addresses must have passed CheckServers.
func (p *Plan) SetHosts(addresses, doors []string) error {
	all := slices.Concat(addresses, doors)
	if len(all) > hostsMax {
		return term.Usagef("setup: at most %d hosts are allowed; add more later with `blockrepl server invite`", hostsMax)
	}
	if err := checkHosts(slices.Clone(all)); err != nil {
		return term.Usagef("setup: --door: %w", err)
	}
	for i, text := range all {
		host, _ := PlainHost(text) // validated above
		p.Hosts = append(p.Hosts, Host{string(rune('a' + i)), host, i >= len(addresses)})
	}
	return nil
}

// CheckServers validates the addresses of the first volume's servers.
func CheckServers(text string) error {
	hosts := strings.Fields(text)
	if len(hosts) == 0 || len(hosts) > serversMax {
		return fmt.Errorf("give the addresses of 1 to %d servers", serversMax)
	}
	return checkHosts(hosts)
}

// checkHosts validates and normalizes addresses. The first must belong to this host.
func checkHosts(hosts []string) error {
	for i, text := range hosts {
		h, err := PlainHost(text)
		if err != nil {
			return err
		}
		if slices.Contains(hosts[:i], h) {
			return fmt.Errorf("%s is named twice", h)
		}
		hosts[i] = h
	}
	ln, err := net.Listen("tcp", net.JoinHostPort(hosts[0], "0"))
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("%s is not an address of this host; the first one must be", hosts[0])
	}
	if err != nil {
		return fmt.Errorf("the first address must be this host's: %w", err)
	}
	defer ln.Close()
	if at, ok := ln.Addr().(*net.TCPAddr); ok && at.IP.IsLoopback() && len(hosts) > 1 {
		return fmt.Errorf("the other servers cannot reach %s, which is on loopback here (%s): use an address in their network", hosts[0], at.IP)
	}
	return nil
}

// PlainHost validates a host without a port, and strips the brackets from an IPv6 address.
func PlainHost(text string) (string, error) {
	host := strings.TrimSuffix(strings.TrimPrefix(text, "["), "]")
	if host == "" || client.Addr(net.JoinHostPort(host, client.PeersPort)).Check() != nil || strings.ContainsAny(host, "\"\\") {
		return "", fmt.Errorf("%q is not an address: use a host without a port, such as 10.0.0.1 or 2001:db8::1", text)
	}
	return host, nil
}

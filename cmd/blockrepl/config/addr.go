package config

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// RemoteAddr parses host or host:port. The port defaults to the peer port.
func RemoteAddr(host string) (client.Addr, error) {
	addr := client.Addr(host)
	if _, _, err := net.SplitHostPort(host); err != nil && addr.Network() == "tcp" {
		addr = client.Addr(net.JoinHostPort(strings.Trim(host, "[]"), client.PeersPort))
	}
	if err := addr.Check(); err != nil {
		return "", cmp.Or(client.Addr(host).Check(), err) // prefer an error that quotes the original input
	}
	if !addr.Reachable() {
		return "", fmt.Errorf("address %q: want a host, such as 10.0.0.1", host)
	}
	return addr, nil
}

// checkHosts validates a list of hosts that are separated by commas.
func checkHosts(list string) error {
	for host := range strings.SplitSeq(list, ",") {
		if _, err := RemoteAddr(strings.TrimPrefix(host, " ")); err != nil {
			return err
		}
	}
	return nil
}

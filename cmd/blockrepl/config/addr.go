package config

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// RemoteAddr adds the port at which servers listen for each other, where none is named.
func RemoteAddr(host string) (client.Addr, error) {
	addr := client.Addr(host)
	if _, _, err := net.SplitHostPort(host); err != nil && addr.Network() == "tcp" {
		addr = client.Addr(net.JoinHostPort(strings.Trim(host, "[]"), client.PeersPort))
	}
	if err := addr.Check(); err != nil {
		return "", cmp.Or(client.Addr(host).Check(), err) // which was typed
	}
	if !addr.Reachable() {
		return "", fmt.Errorf("address %q: want a host, such as 10.0.0.1", host)
	}
	return addr, nil
}

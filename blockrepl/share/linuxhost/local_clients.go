package linuxhost

import (
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

// HasLocalClients reports whether this host is connected to a share that it serves. It ignores what it cannot list.
func (h *Host) HasLocalClients() bool {
	own := map[netip.Addr]bool{}
	addresses, _ := net.InterfaceAddrs()
	for _, a := range addresses {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			own[prefix.Addr()] = true
		}
	}
	h.mu.Lock()
	holdings := slices.Collect(maps.Values(h.holdings))
	h.mu.Unlock()
	return slices.ContainsFunc(holdings, func(held *holding) bool {
		connections, _ := held.Connections()
		return slices.ContainsFunc(connections, func(c gateway.Connection) bool { return own[c.Client.Addr().Unmap()] })
	})
}

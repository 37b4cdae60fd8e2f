package nfs

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func (n *network) family() int {
	if n.address.Addr().Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// copyRoutes gives the namespace the routes that the host has through its interface to the share's network, for the clients
// behind routers, and routes to the host's own addresses there.
func (n *network) copyRoutes() error {
	if !n.address.IsValid() {
		return nil
	}
	own, err := netlink.AddrList(linkAt(n.parent), n.family())
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // the next copy makes up for an incomplete list
		return fmt.Errorf("list the host's addresses: %w", err)
	}
	complete := err == nil
	hostRoutes, err := netlink.RouteList(nil, n.family())
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("list the host's routes: %w", err)
	}
	// The host loses its routes while its interface is down. The namespace should have them as soon as that is up again.
	complete = complete && err == nil && slices.ContainsFunc(hostRoutes, func(r netlink.Route) bool { return r.LinkIndex == n.parent })
	return n.setRoutes(n.routesLike(own, hostRoutes), complete)
}

// routesLike returns the namespace's routes, by routeKey.
func (n *network) routesLike(own []netlink.Addr, hostRoutes []netlink.Route) map[string]netlink.Route {
	routes := map[string]netlink.Route{}
	for _, hostRoute := range hostRoutes {
		router, ok := routerOn(n.parent, hostRoute)
		if !ok || hostRoute.Dst == nil || hostRoute.Dst.IP.IsLinkLocalUnicast() || hostRoute.Dst.String() == n.address.Masked().String() {
			continue
		}
		route := netlink.Route{LinkIndex: n.share, Dst: hostRoute.Dst, Priority: hostRoute.Priority, MTU: hostRoute.MTU, Scope: netlink.SCOPE_LINK}
		if router != nil {
			route.Gw = router
			route.Scope = netlink.SCOPE_UNIVERSE
			route.SetFlag(netlink.FLAG_ONLINK)
		}
		routes[routeKey(route)] = route
	}
	for _, a := range own {
		if address, ok := netip.AddrFromSlice(a.IP); ok && address.IsGlobalUnicast() {
			route := n.routeToHost(address.Unmap())
			routes[routeKey(route)] = route
		}
	}
	return routes
}

// routerOn reports whether a route leads through the interface, and returns its router there, if it has one.
func routerOn(link int, route netlink.Route) (router net.IP, ok bool) {
	for _, hop := range route.MultiPath {
		if hop.LinkIndex == link {
			return hop.Gw, true
		}
	}
	return route.Gw, route.LinkIndex == link && route.Type == unix.RTN_UNICAST && route.Via == nil
}

func (n *network) routeToHost(address netip.Addr) netlink.Route {
	return netlink.Route{LinkIndex: n.local, Dst: ipNetOf(netip.PrefixFrom(address, address.BitLen())), Scope: netlink.SCOPE_LINK}
}

// routeKey is the same for two routes if one replaces the other.
func routeKey(route netlink.Route) string { return fmt.Sprint(route.Dst, " ", route.Priority) }

func ipNetOf(prefix netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: prefix.Addr().AsSlice(), Mask: net.CIDRMask(prefix.Bits(), prefix.Addr().BitLen())}
}

// setRoutes makes the wanted routes. If they are complete, it removes the others that it has made.
func (n *network) setRoutes(wanted map[string]netlink.Route, complete bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	var failures []error
	for key, route := range wanted {
		if made, ok := n.routes[key]; ok && made.Equal(route) {
			continue
		}
		if err := n.inside.RouteReplace(&route); err != nil {
			failures = append(failures, fmt.Errorf("copy the route to %s: %w", route.Dst, err))
			continue
		}
		n.routes[key] = route
	}
	for key, route := range n.routes {
		if _, ok := wanted[key]; !ok && complete {
			_ = n.inside.RouteDel(&route) // it fails only if the route is gone
			delete(n.routes, key)
		}
	}
	return errors.Join(failures...)
}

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
	p, complete, err := n.readPolicy()
	if err != nil {
		return err
	}
	n.uplinkMu.Lock()
	defer n.uplinkMu.Unlock()
	return n.setRoutes(n.routesLike(p), complete)
}

// readPolicy also reports whether the result is complete. If it is not, the next copy makes up for that.
func (n *network) readPolicy() (p *policy, complete bool, err error) {
	parent, err := netlink.LinkByIndex(n.parent)
	if err != nil {
		return nil, false, fmt.Errorf("find the host's interface: %w", err)
	}
	p = &policy{link: parent.Attrs().Name, sources: []netip.Addr{n.address.Addr()}, routes: map[tableEntry][]netlink.Route{}}
	own, addressesErr := netlink.AddrList(parent, n.family())
	for _, a := range own {
		if address, ok := netip.AddrFromSlice(a.IP); ok && address.IsGlobalUnicast() {
			p.sources = append(p.sources, address.Unmap())
		}
	}
	rules, rulesErr := netlink.RuleList(n.family())
	p.rules = append(rulesOfVRF(parent), rules...)
	allTables := &netlink.Route{Table: unix.RT_TABLE_UNSPEC}
	routesErr := netlink.RouteListFilteredIter(n.family(), allTables, netlink.RT_FILTER_TABLE, func(route netlink.Route) bool {
		_, leadsThere := routerOn(n.parent, route)
		if route.Dst != nil && route.Table != unix.RT_TABLE_LOCAL && (leadsThere || isThrow(route)) {
			p.add(route)
			// The host loses its routes while its interface is down. The namespace should have them as soon as that is up again.
			complete = complete || leadsThere
		}
		return true
	})
	for _, err := range []error{addressesErr, rulesErr, routesErr} {
		if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
			return nil, false, fmt.Errorf("list the host's addresses, rules and routes: %w", err)
		}
		complete = complete && err == nil
	}
	return p, complete, nil
}

// rulesOfVRF returns a rule for the table of the interface's VRF, if it is in one. The kernel's own rule names no table.
func rulesOfVRF(link netlink.Link) []netlink.Rule {
	master, _ := netlink.LinkByIndex(link.Attrs().MasterIndex) // most interfaces have none
	vrf, ok := master.(*netlink.Vrf)
	if !ok {
		return nil
	}
	rule := netlink.NewRule()
	rule.Priority = 0
	rule.Table = int(vrf.Table)
	return []netlink.Rule{*rule}
}

// routesLike returns the namespace's routes, by routeKey.
func (n *network) routesLike(p *policy) map[string]netlink.Route {
	routes := map[string]netlink.Route{}
	for destination, hostRoutes := range p.fold() {
		if destination.Addr().IsLinkLocalUnicast() || destination == n.address.Masked() {
			continue
		}
		for _, hostRoute := range hostRoutes {
			route := netlink.Route{LinkIndex: n.share, Dst: ipNetOf(destination), Priority: hostRoute.Priority, MTU: hostRoute.MTU, Scope: netlink.SCOPE_LINK}
			if router, _ := routerOn(n.parent, hostRoute); router != nil {
				route.Gw = router
				route.Scope = netlink.SCOPE_UNIVERSE
				route.SetFlag(netlink.FLAG_ONLINK)
			}
			routes[routeKey(route)] = route
		}
	}
	for _, own := range p.sources[1:] {
		route := n.routeToHost(own)
		routes[routeKey(route)] = route
	}
	return routes
}

func (n *network) setAllowed(allowed []netip.Prefix) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.allowed = slices.Clone(allowed)
}

// unrouted returns the allowed networks in which the namespace can reach no address.
func (n *network) unrouted() []netip.Prefix {
	if !n.address.IsValid() {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	unrouted := slices.DeleteFunc(slices.Clone(n.allowed), func(p netip.Prefix) bool {
		return p.Addr().Is4() != n.address.Addr().Is4() || p.Overlaps(n.address)
	})
	for _, route := range n.routes {
		unrouted = slices.DeleteFunc(unrouted, prefixOf(route.Dst).Overlaps)
	}
	return unrouted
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

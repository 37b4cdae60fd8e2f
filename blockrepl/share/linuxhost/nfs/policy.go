package nfs

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// policy is the host's routing, as far as it leads through the interface to the share's network. The share can send through
// no other interface. This file folds the host's rules and tables into the one table of the share's namespace, and is pure.
type policy struct {
	link    string
	sources []netip.Addr   // the share's address, and then the host's own, whose rules apply if the share's find no route
	rules   []netlink.Rule // by priority
	routes  map[tableEntry][]netlink.Route
}

type tableEntry struct {
	table       int
	destination netip.Prefix
}

func (p *policy) add(route netlink.Route) {
	entry := tableEntry{route.Table, prefixOf(route.Dst)}
	p.routes[entry] = append(p.routes[entry], route)
}

// fold returns the host's routes, which differ in their metrics, by the destination for which the namespace must use them.
// The host's choice can change only at the edge of a prefix that a rule or a route names, so fold looks up each of those.
func (p *policy) fold() map[netip.Prefix][]netlink.Route {
	var destinations []netip.Prefix
	for entry := range p.routes {
		destinations = append(destinations, entry.destination)
	}
	for _, rule := range p.rules {
		if rule.Dst != nil && (rule.Table != 0 || rule.Goto > 0) {
			destinations = append(destinations, prefixOf(rule.Dst))
		}
	}
	folded := map[netip.Prefix][]netlink.Route{}
	for _, destination := range destinations {
		for _, source := range p.sources {
			if routes := p.lookUp(source, destination); routes != nil {
				folded[destination] = routes
				break
			}
		}
	}
	return folded
}

func (p *policy) lookUp(source netip.Addr, destination netip.Prefix) []netlink.Route {
	resumeAt := 0
	for _, rule := range p.rules {
		if rule.Priority < resumeAt || p.selects(rule, source, destination) == rule.Invert {
			continue
		}
		resumeAt = rule.Goto
		if routes := p.longestMatch(rule, destination); routes != nil {
			return routes
		}
	}
	return nil
}

// selects reports whether a rule's selectors hold for all replies of nfsd to a destination.
func (p *policy) selects(rule netlink.Rule, source netip.Addr, destination netip.Prefix) bool {
	to := prefixOf(rule.Dst)
	addresses := (rule.Src == nil || prefixOf(rule.Src).Contains(source)) &&
		(rule.Dst == nil || to.Bits() <= destination.Bits() && to.Contains(destination.Addr()))
	links := (rule.IifName == "" || rule.IifName == "lo") && (rule.OifName == "" || rule.OifName == p.link)
	ports := (rule.IPProto == 0 || rule.IPProto == unix.IPPROTO_TCP) && rule.Dport == nil &&
		(rule.Sport == nil || rule.Sport.Start <= port && port <= rule.Sport.End)
	unmarked := rule.Mark == 0 && rule.Tos == 0 && rule.TunID == 0 && (rule.UIDRange == nil || rule.UIDRange.Start == 0)
	return addresses && links && ports && unmarked
}

// longestMatch searches the table of a rule. It returns nil if the next rule must decide.
func (p *policy) longestMatch(rule netlink.Rule, destination netip.Prefix) []netlink.Route {
	for bits := destination.Bits(); bits > rule.SuppressPrefixlen; bits-- {
		routes := p.routes[tableEntry{rule.Table, netip.PrefixFrom(destination.Addr(), bits).Masked()}]
		if slices.ContainsFunc(routes, isThrow) {
			return nil
		}
		if routes != nil {
			return routes
		}
	}
	return nil
}

func isThrow(route netlink.Route) bool { return route.Type == unix.RTN_THROW }

// prefixOf returns the zero value for nil.
func prefixOf(network *net.IPNet) netip.Prefix {
	if network == nil {
		return netip.Prefix{}
	}
	ip, _ := netip.AddrFromSlice(network.IP)
	bits, length := network.Mask.Size()
	if length == 32 {
		ip = ip.Unmap()
	}
	return netip.PrefixFrom(ip, bits).Masked()
}

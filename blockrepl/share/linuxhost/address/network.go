package address

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// dumpAttempts bounds how often the addresses are listed again because one of them changed meanwhile.
const dumpAttempts = 4

// Network is the host's connection to a share's network.
type Network struct {
	Link    string       // the interface that has the host's own address, such as a bond, a VLAN or a bridge
	Own     netip.Prefix // that address
	Carrier bool

	index    int
	hardware net.HardwareAddr
}

// Networks finds the networks of shares. It is safe for concurrent use, and the zero value is ready.
type Networks struct {
	// MaxAge is how long one list of the host's addresses or sockets is used. Without it, n shares would each list n addresses.
	MaxAge time.Duration

	sockets socketLists

	mu     sync.Mutex
	list   []assigned
	listed time.Time
}

// assigned is an address on one of the host's interfaces.
type assigned struct {
	prefix  netip.Prefix
	index   int // of the interface
	flags   int
	hasPeer bool
	seconds int // of its lifetime that are left
}

// isFloating reports whether the address looks as Floating.Renew makes it.
func (a assigned) isFloating() bool {
	return a.flags&unix.IFA_F_DEPRECATED != 0 && time.Duration(a.seconds)*time.Second <= leaseMax
}

// connects reports whether the address is the host's own address on the network of a share.
func (a assigned) connects(share netip.Prefix) bool {
	// For IPv6, IFA_F_SECONDARY marks a temporary address.
	const unfit = unix.IFA_F_SECONDARY | unix.IFA_F_DEPRECATED | unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED
	if a.flags&unfit != 0 || a.hasPeer {
		return false
	}
	if a.prefix.Bits() == 128 { // DHCPv6 assigns addresses without their network's prefix
		return share.Contains(a.prefix.Addr())
	}
	return a.prefix.Contains(share.Addr())
}

// reserves reports whether ip stands for the address's whole network, or is its broadcast address. The servers cannot tell,
// because a share may name another prefix length than the host has.
func (a assigned) reserves(ip netip.Addr) bool {
	hasRoom := ip.BitLen()-a.prefix.Bits() >= 2
	return hasRoom && (ip == a.prefix.Masked().Addr() || ip.Is4() && !a.prefix.Contains(ip.Next()))
}

// CheckNoRouter returns an error if one of the host's routes leads through ip. A share with that address would cut off
// this host, and every neighbor that uses the same router.
func CheckNoRouter(ip netip.Addr) error {
	found := false
	allTables := &netlink.Route{Table: unix.RT_TABLE_UNSPEC}
	err := netlink.RouteListFilteredIter(familyOf(ip), allTables, netlink.RT_FILTER_TABLE, func(route netlink.Route) bool {
		isHop := func(hop *netlink.NexthopInfo) bool { return hop.Gw.Equal(ip.AsSlice()) }
		found = found || route.Gw.Equal(ip.AsSlice()) || slices.ContainsFunc(route.MultiPath, isHop)
		return true
	})
	if found {
		return fmt.Errorf("the address %s is in use: it is that of this host's router", ip)
	}
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return fmt.Errorf("list the host's routes: %w", err)
	}
	return nil
}

// Find returns the network on which this host can have the address of a share. It returns an error if there is none, or
// if that address is one of the host's own.
func (n *Networks) Find(share netip.Prefix) (Network, error) { return n.find(share, "") }

// find is like Find. If link is not "", it considers only that interface.
func (n *Networks) find(share netip.Prefix, link string) (Network, error) {
	list, err := n.addresses()
	if err != nil {
		return Network{}, err
	}
	var found []Network
	problem := fmt.Errorf("this host has no address in the network %s", share.Masked())
	for _, a := range list {
		if a.prefix.Addr() == share.Addr() && !a.isFloating() {
			return Network{}, fmt.Errorf("the address %s is in use: it is one of this host's own", share.Addr())
		}
		if !a.connects(share) {
			continue
		}
		if a.reserves(share.Addr()) {
			return Network{}, fmt.Errorf("the address %s is the first or the last of this host's network %s, so no host can have it", share.Addr(), a.prefix.Masked())
		}
		network, err := networkOf(a)
		if err != nil {
			problem = err
		} else if link == "" || link == network.Link {
			found = append(found, network)
		}
	}
	if len(found) == 0 {
		return Network{}, problem
	}
	return slices.MaxFunc(found, comparePreference), nil
}

// comparePreference prefers a link with a carrier, and then the longer prefix.
func comparePreference(a, b Network) int {
	return cmp.Or(order.Flags(a.Carrier, b.Carrier), cmp.Compare(a.Own.Bits(), b.Own.Bits()))
}

func networkOf(own assigned) (Network, error) {
	link, err := netlink.LinkByIndex(own.index)
	if err != nil {
		return Network{}, fmt.Errorf("find the interface of %s: %w", own.prefix, err)
	}
	attrs := link.Attrs()
	if attrs.EncapType != "ether" || attrs.RawFlags&unix.IFF_NOARP != 0 {
		return Network{}, fmt.Errorf("the interface %s, which has %s, is no Ethernet with ARP, so an address cannot move to it", attrs.Name, own.prefix)
	}
	const up = unix.IFF_UP | unix.IFF_LOWER_UP
	return Network{Link: attrs.Name, Own: own.prefix, Carrier: attrs.RawFlags&up == up, index: attrs.Index, hardware: attrs.HardwareAddr}, nil
}

// addresses returns the addresses of the host's namespace. The caller must not change the list.
func (n *Networks) addresses() ([]assigned, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.listed) < n.MaxAge {
		return n.list, nil
	}
	list, err := listAddresses()
	if err != nil {
		return nil, err
	}
	n.list = list
	n.listed = time.Now()
	return list, nil
}

// listAddresses returns the addresses of the calling thread's namespace.
func listAddresses() ([]assigned, error) {
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	for attempt := 1; errors.Is(err, netlink.ErrDumpInterrupted) && attempt < dumpAttempts; attempt++ {
		all, err = netlink.AddrList(nil, netlink.FAMILY_ALL)
	}
	// With many shares, renewals may interrupt every attempt. They add and remove nothing, so the list is still of use.
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	var list []assigned
	for _, a := range all {
		if a.IPNet == nil {
			continue
		}
		ip, _ := netip.AddrFromSlice(a.IP)
		bits, _ := a.Mask.Size()
		list = append(list, assigned{prefix: netip.PrefixFrom(ip, bits), index: a.LinkIndex, flags: a.Flags, hasPeer: a.Peer != nil, seconds: a.ValidLft})
	}
	return list, nil
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// single returns the prefix that holds only ip.
func single(ip netip.Addr) netip.Prefix { return netip.PrefixFrom(ip, ip.BitLen()) }

package uplink

import "github.com/vishvananda/netlink"

// way is how a namespace is connected to the parent.
type way struct {
	kind string             // of the inner end, which is also the name of its kernel module
	flag netlink.IPVlanFlag // a new ipvlan sets this flag for all ipvlans of its parent
}

var (
	byFilters = way{kind: "veth"}
	byMacvlan = way{kind: "macvlan"}
)

func byIPVlan(flag netlink.IPVlanFlag) way { return way{kind: "ipvlan", flag: flag} }

// waysBeside returns the ways that change none of the host's subinterfaces, the best first. The subinterfaces with ownName
// belong to other uplinks, and so have no clients.
func waysBeside(parent netlink.Link, subinterfaces []netlink.Link, ownName string) []way {
	if own, ok := parent.(*netlink.IPVlan); ok { // its filters see only the packets for its own addresses
		if own.Mode != netlink.IPVLAN_MODE_L2 {
			return nil
		}
		return []way{byIPVlan(own.Flag)}
	}
	sibling := byIPVlan(netlink.IPVLAN_FLAG_BRIDGE)
	for _, link := range subinterfaces {
		if link.Attrs().ParentIndex != parent.Attrs().Index {
			continue
		}
		var admitsSiblings, reachesSiblings bool
		switch link := link.(type) {
		case *netlink.IPVlan:
			sibling = byIPVlan(link.Flag)
			admitsSiblings = link.Mode == netlink.IPVLAN_MODE_L2 // the other modes have no ARP
			reachesSiblings = link.Flag == netlink.IPVLAN_FLAG_BRIDGE
		case *netlink.Macvlan:
			sibling = byMacvlan
			admitsSiblings = link.Mode != netlink.MACVLAN_MODE_PASSTHRU
			reachesSiblings = link.Mode == netlink.MACVLAN_MODE_BRIDGE
		}
		if !admitsSiblings {
			return []way{byFilters}
		}
		if reachesSiblings && link.Attrs().Name != ownName {
			return []way{sibling, byFilters}
		}
	}
	return []way{byFilters, sibling}
}

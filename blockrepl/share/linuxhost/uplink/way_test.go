package uplink

import (
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestWayReachesContainersAndKeepsTheirSettings(t *testing.T) {
	card := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 2}}
	onCard := netlink.LinkAttrs{Name: "eth0", ParentIndex: 2}
	bridged, private := byIPVlan(netlink.IPVLAN_FLAG_BRIDGE), byIPVlan(netlink.IPVLAN_FLAG_PRIVATE)
	for name, tt := range map[string]struct {
		parent, other netlink.Link
		want          []way
	}{
		"on another card":  {card, &netlink.IPVlan{}, []way{byFilters, bridged}},
		"another share":    {card, &netlink.IPVlan{LinkAttrs: netlink.LinkAttrs{Name: "inner", ParentIndex: 2}}, []way{byFilters, bridged}},
		"ipvlan l2":        {card, &netlink.IPVlan{LinkAttrs: onCard}, []way{bridged, byFilters}},
		"private ipvlan":   {card, &netlink.IPVlan{LinkAttrs: onCard, Flag: private.flag}, []way{byFilters, private}},
		"ipvlan l3":        {card, &netlink.IPVlan{LinkAttrs: onCard, Mode: netlink.IPVLAN_MODE_L3}, []way{byFilters}},
		"bridged macvlan":  {card, &netlink.Macvlan{LinkAttrs: onCard, Mode: netlink.MACVLAN_MODE_BRIDGE}, []way{byMacvlan, byFilters}},
		"vepa macvlan":     {card, &netlink.Macvlan{LinkAttrs: onCard, Mode: netlink.MACVLAN_MODE_VEPA}, []way{byFilters, byMacvlan}},
		"passthru macvlan": {card, &netlink.Macvlan{LinkAttrs: onCard, Mode: netlink.MACVLAN_MODE_PASSTHRU}, []way{byFilters}},
		"parent l2":        {&netlink.IPVlan{Flag: private.flag}, &netlink.IPVlan{}, []way{private}},
		"parent l3":        {&netlink.IPVlan{Mode: netlink.IPVLAN_MODE_L3}, &netlink.IPVlan{}, nil},
	} {
		if got := waysBeside(tt.parent, []netlink.Link{tt.other}, "inner"); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

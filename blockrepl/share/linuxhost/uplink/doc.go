// Package uplink connects a network namespace to the Ethernet of one of the host's interfaces, the parent, for one IP address.
//
//	network ── parent ──── the host, and its ipvlans and macvlans
//	             │ filters of tc
//	          host end ═══ veth ═══ inner end, in the namespace
//
// Two filters at the parent's ingress redirect the packets for that address to the namespace, and copy ARP or neighbor
// discovery there. All that the namespace sends leaves through the parent. The inner end has the parent's hardware address,
// so the uplink also works on a bond, and in a virtual machine that may have only one hardware address. No setting of the
// host changes, and the host routes nothing. The host itself cannot reach the namespace this way.
//
// The inner end is an ipvlan or a macvlan instead if the parent has such subinterfaces already, because their clients reach
// only their siblings, or if the filters get no packets. way.go chooses, and keeps the settings of those subinterfaces.
//
// These designs were rejected:
//
//   - Always an ipvlan: it sets the mode of all ipvlans of its parent. Ipvlans and macvlans also exclude each other.
//   - nfsd refuses a listening socket of another namespace (svc_addsock).
//   - A relay in the host's namespace competes with the host's own nfsd for the port.
//   - Routing needs forwarding on the parent, and Docker's firewall drops forwarded packets.
//   - nftables could redirect as well, but Debian's User-mode Linux, on which the tests run, lacks its family netdev.
package uplink

// Package address gives a host the floating address of a share, for IPv4 and IPv6 on Ethernet.
//
// The address has a lifetime that the kernel ends by itself, so a gateway that hangs or was killed loses it too. The host
// never uses the address as the source of its own traffic to other hosts, and removing it never removes another address.
//
//	network.go       finding the link to a share's network
//	floating.go      the lease: adding, renewing and removing the address
//	rules.go         routing rules that keep the host silent without the address
//	setting.go       the one setting of the host that changes, arp_announce
//	announce.go      gratuitous ARP, neighbor advertisements, and the ACKs that make clients reconnect
//	connections.go   listing and destroying the clients' TCP connections
//	socket_lists.go  how often those connections are listed
//	probe.go         which clients this host can reach
//	stranger.go      whether another host has the address
//	barrier.go       holding clients back after a cut of the network, until that is known
//	packets.go       the packets' bytes; pure
//	sockets.go       raw sockets and network namespaces
package address

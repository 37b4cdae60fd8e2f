package main

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// Comes from: the Node and the host's interfaces. Does: finds the addresses on which the server listens, and restarts
// the server when they change, because kubelet restarts no container for a new address. Goes to: the registry and the
// configuration.

// addresses are where a server listens.
type addresses struct {
	node  netip.Addr // for monitoring
	peers netip.Addr // for the other servers: the node's address, or an address in the storage network
}

// address returns the IP address that the server should use, given its previous address was. It returns was if the Node
// still lists it. Otherwise it returns the Node's first internal address of the same family, or was if there is none.
func (n *node) address(was netip.Addr) netip.Addr {
	var internal []netip.Addr
	for _, listed := range n.Status.Addresses {
		ip, _ := netip.ParseAddr(listed.Address) // invalid for an entry that is a host name
		if ip == was {
			return was
		}
		if listed.Type == "InternalIP" && ip.IsValid() && ip.Is4() == was.Is4() {
			internal = append(internal, ip)
		}
	}
	return append(internal, was)[0]
}

// addressIn picks, from the host's addresses own, one that lies in network. It prefers was, the address used so far.
func addressIn(network netip.Prefix, own []netip.Addr, was netip.Addr) (netip.Addr, error) {
	if network.Contains(was) && slices.Contains(own, was) {
		return was, nil
	}
	if i := slices.IndexFunc(own, network.Contains); i >= 0 {
		return own[i], nil
	}
	return was, fmt.Errorf("this node has no address in %s; give it one, or correct the value servers.network", network)
}

func hostAddresses() ([]netip.Addr, error) {
	listed, err := net.InterfaceAddrs()
	var own []netip.Addr
	for _, a := range listed {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			own = append(own, prefix.Addr())
		}
	}
	return own, err
}

// locate updates the addresses on which the server should listen, and stops a running server if they have changed. n is
// nil if Kubernetes has not answered.
func (a *agent) locate(n *node) error {
	next := a.at
	if n != nil {
		next.node = n.address(next.node)
	}
	if !a.network.IsValid() {
		next.peers = next.node
	} else if own, err := hostAddresses(); err != nil {
		return err
	} else if next.peers, err = addressIn(a.network, own, next.peers); err != nil {
		return err
	}
	if next != a.at && a.server.Load() != nil {
		a.log.Info("the node has another address, so its server restarts", "was", a.at.peers, "address", next.peers)
		a.stopServer()
	}
	a.at = next
	return nil
}

func hostPort(ip netip.Addr, port int) string { return netip.AddrPortFrom(ip, uint16(port)).String() }

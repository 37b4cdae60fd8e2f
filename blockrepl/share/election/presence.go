package election

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Comes from: master.go, at each decision. Does: tells the clients that have left a share from those that a takeover or an
// outage has disconnected. Goes to: the status, by which `share remove` refuses to strand a client.

// presence is what a master knows of the clients that use a share.
type presence struct {
	// connected is true for a client that has a connection, and false for one that is awaited. It is nil until the master
	// knows the clients.
	connected  map[netip.Addr]bool
	unservedAt time.Duration // when clients were last unable to connect
}

// update takes the share's holder, which may be nil.
func (p *presence) update(now time.Duration, holder *gateway, v *Volume) {
	switch {
	case p.connected != nil:
	case holder != nil: // a new master cannot know which of the recent clients have left, and so awaits them all
		p.connected = map[netip.Addr]bool{}
		p.unservedAt = now
		for _, connection := range holder.Connections {
			p.connected[connection.Client.Addr()] = false
		}
	case len(v.Gateways) == 0: // the volume was never served
		p.connected = map[netip.Addr]bool{}
	}
	if holder == nil || !holder.Answering {
		p.unservedAt = now
		for address := range p.connected {
			p.connected[address] = false
		}
		return
	}
	maps.DeleteFunc(p.connected, func(_ netip.Addr, connected bool) bool { return connected || now-p.unservedAt > returnWait })
	for _, connection := range holder.open() {
		address := connection.Client.Addr()
		if _, awaited := p.connected[address]; awaited || len(p.connected) < ConnectionsMax {
			p.connected[address] = true
		}
	}
}

// awaited returns the sorted addresses of the clients that may still return.
func (p *presence) awaited() (addresses []netip.Addr) {
	for address, connected := range p.connected {
		if !connected {
			addresses = append(addresses, address)
		}
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	return addresses
}

// open returns the connections that are open.
func (r *Report) open() []Connection {
	return r.Connections[:min(max(0, r.Connected), len(r.Connections))]
}

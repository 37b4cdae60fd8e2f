package election

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Comes from: gateway.go. Does: remembers the connections of a share's clients, plans the inspections of the host, and
// judges the probes. Goes to: the gateway's reports, and CallRenew.

// Inspection is the result of CallInspect.
type Inspection struct {
	Obstacle string // why the host cannot serve the share, or ""
	Own      netip.Addr
	Probed   bool // the addresses of the step were probed
	Answered []netip.Addr
}

// clients is what a gateway knows of a share's clients, and of its own way to them.
type clients struct {
	// list is replaced, and never modified. Its first connected elements are open on this gateway.
	list      []Connection
	connected int
	digest    uint64
	seenAt    map[Connection]time.Duration // when each was last open; only a holder keeps it
	usedAt    time.Duration                // when any connection was last open, or when the export began

	inspecting, inspected  bool
	inspectedAt, inspectAt time.Duration
	obstacle               string
	own                    netip.Addr
	// recovering is set from an obstacle until a probe misses nobody. A switch may block a port long after its link is up.
	recovering bool

	asked    bool // the master wants probes although the gateway does not hold the volume
	peers    []netip.Addr
	probed   []netip.Addr // by the running inspection
	answerer netip.Addr   // has answered the last probe, and is the only address of the next one
	reach    Reach
	misses   int
	repeats  int // how often reach has stayed the same
}

// learn takes from an order what the master knows of the clients and the other gateways.
func (c *clients) learn(now time.Duration, order *Order, holds bool) {
	c.peers = order.Peers
	if holds {
		return
	}
	if len(order.Connections) > 0 {
		c.setList(order.Connections, 0)
	}
	if order.Probe == c.asked {
		return
	}
	c.asked = order.Probe
	c.forgetProbes()
	if c.asked {
		c.inspectAt = now
	}
}

func (c *clients) forgetProbes() {
	c.probed = nil
	c.answerer = netip.Addr{}
	c.reach = NotProbed
	c.misses = 0
	c.repeats = 0
}

func (c *clients) setList(list []Connection, connected int) {
	c.connected = connected
	if slices.Equal(list, c.list) {
		return
	}
	c.list = list
	var text []byte
	for _, connection := range list {
		text = binary.BigEndian.AppendUint16(connection.Client.AppendTo(text), connection.Port)
	}
	h := fnv.New64a()
	h.Write(text)
	c.digest = h.Sum64()
}

// beginServing keeps the connections of the previous holder for a while, because their clients have yet to reconnect.
func (c *clients) beginServing(now time.Duration) {
	c.connected = 0
	c.usedAt = now
	c.seenAt = map[Connection]time.Duration{}
	for _, connection := range c.list {
		c.seenAt[connection] = now
	}
}

// see notes the open connections. The last list that had any stays, so that the probes know where the clients were.
func (c *clients) see(now time.Duration, open []Connection) {
	for _, connection := range open {
		c.usedAt = now
		c.seenAt[connection] = now
	}
	maps.DeleteFunc(c.seenAt, func(_ Connection, at time.Duration) bool { return now-at > connectionsKept })
	list := slices.SortedFunc(maps.Keys(c.seenAt), func(a, b Connection) int {
		return cmp.Or(cmp.Compare(c.seenAt[b], c.seenAt[a]), a.Client.Compare(b.Client), cmp.Compare(a.Port, b.Port))
	})
	if len(list) == 0 {
		list = c.list
	}
	if len(list) > ConnectionsMax {
		for _, connection := range list[ConnectionsMax:] {
			delete(c.seenAt, connection)
		}
		list = list[:ConnectionsMax]
	}
	c.setList(list, min(len(open), len(list)))
}

// addressesOf returns the clients of the connections, each once, in the order of the list.
func addressesOf(list []Connection, most int) (addresses []netip.Addr) {
	for _, connection := range list {
		if address := connection.Client.Addr(); len(addresses) < most && !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// beginInspection returns the addresses to probe.
func (c *clients) beginInspection(now time.Duration, holds bool) []netip.Addr {
	c.inspecting = true
	c.inspectedAt = now
	c.probed = nil
	if holds || c.asked {
		c.probed = append(addressesOf(c.list, probedClientsMax), c.peers...)
	}
	if slices.Contains(c.probed, c.answerer) && c.reachOf(c.answerer) == c.bestReach() {
		c.probed = []netip.Addr{c.answerer} // while all is well, one question is enough
	}
	return c.probed
}

// reachOf returns what an answer from the address proves.
func (c *clients) reachOf(address netip.Addr) Reach {
	if slices.ContainsFunc(c.list, func(connection Connection) bool { return connection.Client.Addr() == address }) {
		return ReachesClients
	}
	return ReachesGateways
}

func (c *clients) bestReach() Reach {
	if len(c.list) > 0 {
		return ReachesClients
	}
	return ReachesGateways
}

// endInspection notes the result of an inspection, and reports whether the master should learn of it at once.
func (c *clients) endInspection(found Inspection, holds bool) (news bool) {
	obstacle := Text(found.Obstacle)
	news = !c.inspected || obstacle != c.obstacle
	c.inspecting = false
	c.inspected = true
	c.obstacle = obstacle
	c.own = found.Own
	if found.Probed && len(c.probed) > 0 {
		c.judge(found.Answered)
	} else {
		c.forgetProbes()
	}
	c.recovering = obstacle != "" || c.recovering && c.misses > 0
	hurries := c.repeats < hurriedMax && (c.misses > 0 || c.asked && !holds)
	switch {
	case hurries:
		c.inspectAt = c.inspectedAt + hurryEvery
	case holds:
		c.inspectAt = c.inspectedAt + probeEvery
	default:
		c.inspectAt = c.inspectedAt + inspectEvery
	}
	return news || hurries && (holds || c.repeats == 0)
}

// judge notes who has answered a probe.
func (c *clients) judge(answered []netip.Addr) {
	was := c.reach
	c.reach = ReachesNobody
	c.answerer = netip.Addr{}
	for _, address := range answered {
		if reach := c.reachOf(address); reach > c.reach {
			c.reach = reach
			c.answerer = address
		}
	}
	c.repeats++
	if c.reach != was {
		c.repeats = 0
	}
	c.misses++
	if c.reach == c.bestReach() {
		c.misses = 0
	}
}

// isCutOff reports whether the host may have lost its way to the clients. They may also just be switched off.
func (c *clients) isCutOff() bool { return c.misses >= missesMin || c.recovering }

// isUnused reports whether no client is connected, or about to reconnect. The probes then cannot show a cut of the network,
// because the hosts that they ask may all be on this side of it.
func (c *clients) isUnused(now time.Duration) bool {
	return c.connected == 0 && now-c.usedAt > returnWait
}

package address

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/mdlayher/socket"
	"github.com/vishvananda/netlink"
)

// A ping shows that IP works in both directions, but many clients ignore pings. Every client answers ARP, but ARP passes
// the filters that stop IP. So an address has answered if it answers a ping. Its answer to ARP, or its router's, counts
// too, unless there is a sign that IP is filtered:
//
//   - the address has answered a ping of this host before, or
//   - this host serves the share, and retransmits in vain on all connections from that address.
//
// A neighbor that has stopped answering pings but still answers ARP is such a sign for all addresses. Otherwise one client that
// was never pinged would hide a filter in front of this host.

const (
	probeRounds = 3
	roundWait   = 150 * time.Millisecond
	// ProbesMax is the most addresses that one probe asks. It ignores the others.
	ProbesMax = 256
	// pingedKept is how long an address's answer to a ping is remembered after the address was last probed.
	pingedKept = 10 * time.Minute
	// stalledRetransmits is the number of retransmissions that marks a connection as stalled. They take 1.4 s or more.
	stalledRetransmits = 3
	// stalledAfter is how long the host must have had the address before retransmissions count, because the time without
	// the address has caused some.
	stalledAfter = 15 * time.Second
)

// Prober finds out which addresses answer. It is safe for concurrent use.
type Prober struct {
	Networks *Networks

	mu     sync.Mutex
	pinged map[path]time.Time // the paths on which a ping was answered, and when each was last probed
	pruned time.Time
}

type path struct{ from, to netip.Addr }

// Probe reports which of the addresses answer on the network of the share, within half a second. An address of this host
// always answers. floating is the share's address if this host holds the share, and else nil. During its lease the pings
// come from that address, so they take the way of the clients' traffic.
func (p *Prober) Probe(ctx context.Context, share netip.Prefix, floating *Floating, addresses []netip.Addr) (gateway.Reach, error) {
	local, err := p.Networks.addresses()
	if err != nil {
		return gateway.Reach{}, err
	}
	var reach gateway.Reach
	var remote []netip.Addr
	for _, ip := range addresses[:min(len(addresses), ProbesMax)] {
		if slices.ContainsFunc(local, func(a assigned) bool { return a.prefix.Addr() == ip }) {
			reach.Answered = append(reach.Answered, ip)
		} else if ip.IsValid() && ip.Is4() == share.Addr().Is4() {
			remote = append(remote, ip)
		}
	}
	network, err := p.Networks.Find(share)
	if err != nil {
		return reach, nil // a host that has lost the network has no carrier there, and Find's caller reports why
	}
	reach.Own = network.Own.Addr()
	reach.Carrier = network.Carrier
	if !network.Carrier || len(remote) == 0 {
		return reach, nil
	}
	run := &probe{prober: p, share: share, network: network, source: network.Own.Addr(), open: remote, heard: map[netip.Addr]bool{}}
	run.useFloating(floating)
	if err := run.run(ctx); err != nil {
		return gateway.Reach{}, fmt.Errorf("probe the network %s: %w", share.Masked(), err)
	}
	reach.Answered = append(reach.Answered, run.answered...)
	return reach, nil
}

// hasAnsweredPings reports whether a ping on the path was ever answered, and keeps that in memory.
func (p *Prober) hasAnsweredPings(way path) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, known := p.pinged[way]
	if known {
		p.pinged[way] = time.Now()
	}
	return known
}

func (p *Prober) notePing(way path) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.pinged == nil {
		p.pinged = map[path]time.Time{}
	}
	if now.Sub(p.pruned) > pingedKept {
		p.pruned = now
		maps.DeleteFunc(p.pinged, func(_ path, probed time.Time) bool { return now.Sub(probed) > pingedKept })
	}
	p.pinged[way] = now
}

// probe is one call of Probe.
type probe struct {
	prober  *Prober
	share   netip.Prefix
	network Network
	source  netip.Addr // of the pings
	stalled map[netip.Addr]bool

	open     []netip.Addr // have not answered yet
	answered []netip.Addr
	// neighbors maps an open address to the address whose answer to ARP counts for it: itself, or its router.
	neighbors map[netip.Addr]netip.Addr
	heard     map[netip.Addr]bool // the neighbors that have answered ARP
}

// answer is a reply to a ping, or else to ARP or a neighbor solicitation.
type answer struct {
	from netip.Addr
	ping bool
}

func (p *probe) useFloating(f *Floating) {
	if f == nil {
		return
	}
	age, leased := f.leasedFor()
	if !leased {
		return
	}
	p.source = f.place.Address.Addr()
	if age > stalledAfter {
		sockets, _ := f.established() // after an error no client counts as stalled
		p.stalled = stalledClients(sockets)
	}
}

// stalledClients returns true for each client whose connections are all stalled.
func stalledClients(sockets []tcpSocket) map[netip.Addr]bool {
	stalled := map[netip.Addr]bool{}
	for _, s := range sockets {
		others, seen := stalled[s.client.Addr()]
		stalled[s.client.Addr()] = s.retransmits >= stalledRetransmits && (others || !seen)
	}
	return stalled
}

// run pings in every round. It asks by ARP only from the second round on, so that a healthy network sees no broadcasts.
func (p *probe) run(ctx context.Context) error {
	var pings, neighbors *socket.Conn
	var readers sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	defer readers.Wait()
	defer cancel()
	answers := make(chan answer)
	read := func(conn *socket.Conn, parse func([]byte, netip.Addr) (answer, bool)) {
		context.AfterFunc(ctx, func() { conn.Close() }) // a read with a deadline would ignore the cancellation
		readers.Go(func() {
			receive(conn, func(packet []byte, from netip.Addr) {
				if a, ok := parse(packet, from); ok {
					select {
					case answers <- a:
					case <-ctx.Done():
					}
				}
			})
		})
	}

	tag := []byte(rand.Text()[:12])
	pings, err := openPings(p.source)
	if err != nil {
		return err
	}
	read(pings, func(packet []byte, from netip.Addr) (answer, bool) {
		return answer{from: from, ping: true}, isEchoReply(packet, from, tag)
	})
	for round := 0; round < probeRounds && len(p.open) > 0 && ctx.Err() == nil; round++ {
		if round == 1 && p.chooseNeighbors() {
			if neighbors, err = openNeighbors(p.network.Own.Addr(), p.network.index); err != nil {
				return err
			}
			read(neighbors, p.parseNeighbor)
		}
		p.ask(pings, neighbors, tag)
		p.collect(ctx, answers)
	}
	p.countNeighbors()
	return ctx.Err()
}

// chooseNeighbors fills p.neighbors, and reports whether there are any.
func (p *probe) chooseNeighbors() bool {
	p.neighbors = map[netip.Addr]netip.Addr{}
	for _, ip := range p.open {
		if neighbor, ok := p.nextHop(ip); ok {
			p.neighbors[ip] = neighbor
		}
	}
	return len(p.neighbors) > 0
}

// countNeighbors adds the open addresses whose answers to ARP count.
func (p *probe) countNeighbors() {
	var counted []netip.Addr
	for _, ip := range p.open {
		// The share's own address is probed to find out whether it is in use, so any sign of it counts.
		pinged := ip != p.share.Addr() && p.prober.hasAnsweredPings(path{p.source, ip})
		if pinged && p.heard[ip] {
			return
		}
		if !pinged && !p.stalled[ip] && p.heard[p.neighbors[ip]] {
			counted = append(counted, ip)
		}
	}
	p.answered = append(p.answered, counted...)
}

// nextHop returns the neighbor on the share's network through which ip is reached. Routing rules may depend on the source.
func (p *probe) nextHop(ip netip.Addr) (netip.Addr, bool) {
	if p.share.Contains(ip) {
		return ip, true
	}
	routes, err := netlink.RouteGetWithOptions(ip.AsSlice(), &netlink.RouteGetOptions{SrcAddr: p.network.Own.Addr().AsSlice()})
	if err != nil || len(routes) == 0 || routes[0].LinkIndex != p.network.index {
		return netip.Addr{}, false
	}
	if router, ok := netip.AddrFromSlice(routes[0].Gw); ok {
		return router.Unmap(), true
	}
	return ip, true
}

// ask sends one round of questions. It ignores errors, because an address that cannot be asked has not answered.
func (p *probe) ask(pings, neighbors *socket.Conn, tag []byte) {
	asked := map[netip.Addr]bool{}
	for _, ip := range p.open {
		_ = send(pings, echoRequest(ip, tag), socketAddress(ip, 0))
		neighbor, ok := p.neighbors[ip]
		if !ok || asked[neighbor] || p.heard[neighbor] {
			continue
		}
		asked[neighbor] = true
		question, to := p.network.neighborQuestion(neighbor)
		_ = send(neighbors, question, to)
	}
}

func (p *probe) parseNeighbor(packet []byte, _ netip.Addr) (answer, bool) {
	parse := arpSender
	if p.source.Is6() {
		parse = advertised
	}
	from, ok := parse(packet)
	return answer{from: from}, ok
}

// collect takes answers until the round ends, or all addresses have answered.
func (p *probe) collect(ctx context.Context, answers <-chan answer) {
	over := time.NewTimer(roundWait)
	defer over.Stop()
	for len(p.open) > 0 {
		select {
		case a := <-answers:
			p.take(a)
		case <-over.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

func (p *probe) take(a answer) {
	if !a.ping {
		p.heard[a.from] = true
		return
	}
	p.prober.notePing(path{p.source, a.from})
	if i := slices.Index(p.open, a.from); i >= 0 {
		p.answered = append(p.answered, a.from)
		p.open = slices.Delete(p.open, i, i+1)
	}
}

package election

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the server that leads a share's volume, with the gateways' reports and the volume's state. Does: finds the
// holder, and words the orders (rules G7 and G8). Goes to: choose.go for the next gateway, and back to the gateways.

// Volume is the state of a share's volume on its master.
type Volume struct {
	AsOf uint64 // a later state has a number that is at least as high
	// Writer is the client of the newest attachment, and Token is its fencing token. Attached is set if that attachment
	// lasts, at a server that the master has a link to.
	Writer     string
	Token      uint64
	Attached   bool
	Gateways   []string // the gateways that have ever attached, the newest first
	Copies     []string // the servers that have a copy
	Obstacle   string   // why no gateway may attach now, or ""
	Superseded bool     // another cluster has taken the volume over
	// IsCordoned reports whether a server is cordoned, in maintenance or drained. It may be nil if none is.
	IsCordoned func(server string) bool
}

// IsHeldBy reports whether the gateway's tenure with that token is the volume's newest.
func (v *Volume) IsHeldBy(gateway string, token uint64) bool {
	return token != 0 && (v.Writer == ClientName(gateway) || v.Writer == CommonClientName) && client.SameTenure(v.Token, token)
}

// Master is the master's view of one share, for one epoch of the volume. Times are readings of a monotonic clock.
type Master struct {
	volumeID, server string
	began            time.Duration
	// now is the time of the last Decide, and the decisions have had no long gap since steadySince.
	now, steadySince time.Duration
	volume           Volume
	gateways         []*gateway    // by name
	foreignUntil     time.Duration // a client that is no gateway may reconnect until then
	namesakeUntil    time.Duration // an earlier process with the name of a gateway may have the address until then

	holder    *gateway // it has the newest tenure, and reports; nil if none does
	taker     *gateway // it has the order to take the volume, or is nil
	orderedAt time.Duration
	appointed bool // this master has had a taker
	move      move
	wish      wish
	// doubts is set while the holder is missing, late or misses the clients, which began at doubtsSince.
	doubts      bool
	doubtsSince time.Duration
	// witnessed is the holder's Report.Misses when another gateway was first seen to reach more, or 0.
	witnessed int

	connections []Connection
	digest      uint64
	presence    presence
	expired     []Expiry // until Expiries returns them
	state       client.ShareState
	reason      string
}

// gateway is what a master knows of a gateway.
type gateway struct {
	Sender
	Report
	heardAt, phaseSince time.Duration
	answersUntil        time.Duration // the gateway's host may have the address until then
	told                gist          // of its last order, or of the order that it was prompted for
}

// gist is the part of an order that a gateway must get at once.
type gist struct {
	action Action
	probe  bool
}

// NewMaster returns the view of a server that has begun to lead the volume no later than now.
func NewMaster(volumeID, server string, now time.Duration) *Master {
	return &Master{volumeID: volumeID, server: server, began: now, now: now, steadySince: now, state: client.ShareMoving, reason: gathering}
}

func (m *Master) find(name string) (int, bool) {
	return slices.BinarySearchFunc(m.gateways, name, func(g *gateway, name string) int { return cmp.Compare(g.Gateway, name) })
}

func (m *Master) named(name string) *gateway {
	if i, ok := m.find(name); ok {
		return m.gateways[i]
	}
	return nil
}

// Hear notes a report, with or without the lease. It returns false for a report that must get no order: one that a
// later report has overtaken, or one of a second process with the same name.
func (m *Master) Hear(now time.Duration, from Sender, r Report) bool {
	i, known := m.find(from.Gateway)
	if !known {
		if len(m.gateways) >= GatewaysMax {
			return false
		}
		m.gateways = slices.Insert(m.gateways, i, &gateway{phaseSince: now, answersUntil: m.inheritedLeaseEnd()})
	}
	g := m.gateways[i]
	overtaken := g.Process == from.Process && from.Number <= g.Number
	namesake := g.Process != from.Process && now-g.heardAt < gatherTime && !g.Stopping
	if known && (overtaken || namesake) {
		return false
	}
	if known && g.Process != from.Process { // the earlier process may hang on another host, where nobody cleans up after it
		m.namesakeUntil = max(m.namesakeUntil, g.answersUntil)
	}
	if r.Phase != g.Phase || r.Token != g.Token {
		g.phaseSince = now
	}
	m.noteExpiries(g, from, r.Expired)
	g.Sender = from
	g.Report = r
	g.heardAt = now
	if !r.Phase.Holds() && !r.Answering {
		g.answersUntil = 0
	}
	return true
}

// inheritedLeaseEnd returns when the last lease that an earlier master has given ends.
func (m *Master) inheritedLeaseEnd() time.Duration { return m.began + Lease + leaseSlack }

// Decide brings the decisions up to date. The caller must hold the master's lease, and must have read v after the
// arrival of every report that it has passed to Hear (rule G7). It also calls Decide twice a second if no reports come.
func (m *Master) Decide(now time.Duration, v Volume) {
	if now-m.now > gatherTime {
		m.steadySince = now
	}
	m.now = now
	if v.AsOf >= m.volume.AsOf {
		m.volume = v
	}
	m.gateways = slices.DeleteFunc(m.gateways, func(g *gateway) bool { return now-g.heardAt > gatewaysKept })
	m.findHolder()
	m.presence.update(now, m.holder, &m.volume)
	m.reviewTaker()
	obstacle := m.obstacle()
	switch {
	case m.volume.Superseded: // rule G18
		m.taker = nil
		m.move = move{reason: superseded}
	case m.holder != nil:
		m.move = m.planMove()
	case obstacle != "":
		m.taker = nil
	case m.taker == nil && !m.awaitsWriter():
		m.chooseTaker()
	}
	doubts := m.holder == nil || !m.isFresh(m.holder) || m.holder.Misses > 0
	if doubts && !m.doubts {
		m.doubtsSince = now
	}
	m.doubts = doubts
	m.judgeState(obstacle)
}

// isFresh reports whether g has reported so lately that it can be given work.
func (m *Master) isFresh(g *gateway) bool { return m.now-g.heardAt < gatherTime }

// isGone reports whether g has been silent for so long that it loses its work (rule G10).
func (m *Master) isGone(g *gateway) bool { return m.now-g.heardAt >= lossTimeout && !m.gathers() }

// gathers reports whether the reports of working gateways may still be missing.
func (m *Master) gathers() bool { return m.now-m.steadySince < gatherTime }

// writer returns the gateway of the newest attachment, or nil if it is unknown or if that client is no gateway.
func (m *Master) writer() *gateway {
	if m.volume.Writer == CommonClientName {
		if i := slices.IndexFunc(m.gateways, func(g *gateway) bool { return m.volume.IsHeldBy(g.Gateway, g.Token) }); i >= 0 {
			return m.gateways[i]
		}
	}
	if name, ok := GatewayOf(m.volume.Writer); ok {
		return m.named(name)
	}
	return nil
}

func (m *Master) findHolder() {
	g := m.writer()
	if g == nil || !g.Phase.Holds() || !m.volume.IsHeldBy(g.Gateway, g.Token) || m.isGone(g) {
		m.holder = nil
		m.witnessed = 0
		return
	}
	m.holder = g
	if len(g.Connections) > 0 {
		m.connections = g.Connections
		m.digest = g.Digest
	}
}

// obstacle returns why no gateway may take the volume, or "" (rule G11).
func (m *Master) obstacle() string {
	_, isGateway := GatewayOf(m.volume.Writer)
	if !isGateway && m.volume.Attached {
		m.foreignUntil = m.now + lossTimeout
	}
	if m.volume.Obstacle == "" && !isGateway && m.now < m.foreignUntil {
		return fmt.Sprintf("client %q has the volume; the share is served again when that client detaches", m.volume.Writer)
	}
	return m.volume.Obstacle
}

// isAddressFree reports whether no gateway but the holder can have the address (rule G8).
func (m *Master) isAddressFree() bool {
	if m.now < m.namesakeUntil {
		return false
	}
	if m.volume.Writer == CommonClientName { // the volume does not name the earlier holders, so any gateway may be one
		mayAnswer := func(other *gateway) bool { return other != m.holder && other.answersUntil > m.now }
		return m.holder.Confirmed || m.now >= m.inheritedLeaseEnd() && !slices.ContainsFunc(m.gateways, mayAnswer)
	}
	for _, name := range m.volume.Gateways {
		g := m.named(name)
		switch {
		case g == nil && m.now < m.inheritedLeaseEnd(), g != nil && g != m.holder && m.now < g.answersUntil:
			return false
		case g != nil && g.Confirmed: // the gateways before it were silent when a master confirmed it, and are fenced
			return true
		}
	}
	return true
}

func (m *Master) gistFor(i int) gist {
	g := m.gateways[i]
	switch {
	case g == m.holder && (m.move.to != nil || m.volume.Superseded):
		return gist{action: Yield}
	case g == m.holder && m.isAddressFree():
		return gist{action: Answer}
	case g == m.holder:
		return gist{action: Hold}
	case g.Token != 0 && !m.volume.IsHeldBy(g.Gateway, g.Token):
		return gist{action: Drop}
	case g == m.taker:
		return gist{action: Take}
	}
	turn := int((m.now - m.doubtsSince) / probeTurn)
	hasTurn := turn == 0 || (i+turn*probersMax)%len(m.gateways) < probersMax
	return gist{probe: m.doubts && hasTurn && g.Obstacle == ""}
}

// Order returns the answer to the report that Hear has just accepted. Decide must come between the two.
func (m *Master) Order(name string) Order {
	i, _ := m.find(name)
	g := m.gateways[i]
	g.told = m.gistFor(i)
	order := Order{VolumeID: m.volumeID, Action: g.told.action, Probe: g.told.probe, Moving: m.state == client.ShareMoving}
	switch order.Action {
	case Answer:
		g.answersUntil = m.now + Lease + leaseSlack
	case Yield:
		order.Reason = m.move.reason
		order.Failed = m.move.failed
		order.Handover = m.move.handover
	case Drop:
		order.Reason = fmt.Sprintf("client %q has taken the volume", m.volume.Writer)
	}
	if g == m.holder || order.Probe {
		order.Peers = m.peersOf(i)
	}
	if g != m.holder && g.Digest != m.digest {
		order.Connections = m.connections
	}
	return order
}

// peersOf returns the addresses of the working gateways that follow the gateway with index i.
func (m *Master) peersOf(i int) (peers []netip.Addr) {
	for n := 1; n < len(m.gateways) && len(peers) < probedPeersMax; n++ {
		if g := m.gateways[(i+n)%len(m.gateways)]; g.Own.IsValid() && m.isFresh(g) {
			peers = append(peers, g.Own)
		}
	}
	return peers
}

// Prompts returns the gateways that have a new order, and should report at once in order to get it.
func (m *Master) Prompts() (list []Sender) {
	for i, g := range m.gateways {
		next := m.gistFor(i)
		if next != g.told && next != (gist{}) && m.isFresh(g) {
			g.told = next
			list = append(list, g.Sender)
		}
	}
	return list
}

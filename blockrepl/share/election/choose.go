package election

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: master.go. Does: decides when the volume is free, which gateway takes it, and when a working share moves
// (rules G9 to G14). Goes to: the orders, in master.go.

// move is the reason for a change of the gateway.
type move struct {
	to     *gateway // nil if the holder stays
	reason string
	failed bool // the reason counts against the holder
	// handover is set if the operator has chosen the gateway.
	handover Handover
}

// wish is the operator's command to move the share. It ends with the tenure that has the token.
type wish struct {
	token uint64
	to    *gateway
}

// isReady reports whether g could take the volume now.
func (m *Master) isReady(g *gateway) bool {
	return g.Phase == Idle && g.Obstacle == "" && !g.Waiting && !g.Stopping && m.isFresh(g)
}

func (m *Master) isCordoned(g *gateway) bool {
	return m.volume.IsCordoned != nil && m.volume.IsCordoned(g.Server)
}

// best returns the best of the ready gateways that suit, or nil (rule G14).
func (m *Master) best(suits func(*gateway) bool) (best *gateway) {
	for _, g := range m.gateways {
		if m.isReady(g) && suits(g) && (best == nil || m.compare(g, best) < 0) {
			best = g
		}
	}
	return best
}

func anyGateway(*gateway) bool { return true }

// compare orders the better gateway first.
func (m *Master) compare(a, b *gateway) int {
	first := func(is func(*gateway) bool) int {
		switch {
		case is(a) == is(b):
			return 0
		case is(a):
			return -1
		}
		return 1
	}
	order := cmp.Or(
		cmp.Compare(b.Reach, a.Reach),
		first(func(g *gateway) bool { return !m.isCordoned(g) }),
		cmp.Compare(a.Failures, b.Failures),
		first(func(g *gateway) bool { return g.Server == m.server }),
		first(func(g *gateway) bool { return slices.Contains(m.volume.Copies, g.Server) }),
	)
	if order != 0 {
		return order
	}
	hashA := sha256.Sum256([]byte(m.volumeID + a.Gateway))
	hashB := sha256.Sum256([]byte(m.volumeID + b.Gateway))
	return slices.Compare(hashA[:], hashB[:])
}

// isOverdue reports whether g has needed too long for something that began at since.
func (m *Master) isOverdue(g *gateway, since, patience time.Duration) bool {
	return m.now-max(since, m.steadySince) > patience<<min(max(0, g.Failures), patienceDoublings)
}

// reviewTaker ends the order to take the volume, or passes it on (rule G9).
func (m *Master) reviewTaker() {
	switch g := m.taker; {
	case g == nil || m.isReady(g):
	case g.Phase != Taking || m.isGone(g):
		m.taker = nil
	case !m.isOverdue(g, m.orderedAt, takePatience):
	case m.holder != nil:
		m.taker = nil
	default:
		if next := m.best(anyGateway); next != nil {
			m.appoint(next)
		}
	}
}

func (m *Master) appoint(g *gateway) {
	m.taker = g
	m.orderedAt = m.now
	m.appointed = true
	m.move = move{}
}

// awaitsWriter reports whether the gateway of the newest attachment may yet turn out to hold the volume, or is about to
// release it cleanly (rule G10).
func (m *Master) awaitsWriter() bool {
	if g := m.writer(); g != nil {
		return g.Phase == Releasing && m.now-g.phaseSince < releaseWait
	}
	return m.volume.Attached && m.now-m.began < lossTimeout
}

// chooseTaker gives a free volume to a gateway, if one is ready.
func (m *Master) chooseTaker() {
	if i := slices.IndexFunc(m.gateways, func(g *gateway) bool { return g.Phase == Taking && m.isFresh(g) }); i >= 0 {
		m.appoint(m.gateways[i]) // it has an earlier order
		return
	}
	if m.move.to != nil && m.isReady(m.move.to) {
		m.appoint(m.move.to)
		return
	}
	if name := m.inheritedTarget(); name != "" {
		switch g := m.named(name); {
		case g == nil && m.gathers():
			return
		case g != nil && m.isReady(g):
			m.appoint(g)
			return
		}
	}
	suits := anyGateway
	if m.gathers() { // a better gateway may be about to report, so only a planned move goes ahead
		writer := m.writer()
		leaves := writer != nil && (!m.isReady(writer) || m.isCordoned(writer)) // not so after a stop of the share
		suits = func(g *gateway) bool { return leaves && g != writer && !m.isCordoned(g) }
	}
	if g := m.best(suits); g != nil {
		m.appoint(g)
	}
}

// inheritedTarget returns the gateway for which the last holder has yielded, or "" (rule G19). It counts only for a
// master's first choice, so that a target that fails cannot keep the others from their turn.
func (m *Master) inheritedTarget() string {
	i := slices.IndexFunc(m.gateways, func(g *gateway) bool { return m.volume.IsHeldBy(g.Gateway, g.Handover.Token) })
	if i < 0 || m.appointed {
		return ""
	}
	return m.gateways[i].Handover.To
}

// planMove returns the move that the holder must yield for, or the zero move (rule G12).
func (m *Master) planMove() move {
	h := m.holder
	witness := m.witness()
	switch {
	case m.taker != nil:
		return move{}
	case m.wish.token == h.Token && m.isReady(m.wish.to):
		return move{to: m.wish.to, reason: "the operator moves the share", handover: Handover{Token: h.Token, To: m.wish.to.Gateway}}
	case witness != nil:
		return move{to: witness, reason: fmt.Sprintf("gateway %s does not reach the share's network as gateway %s does", h.Gateway, witness.Gateway), failed: true}
	}
	m.wish = wish{}
	var next move
	suits := func(g *gateway) bool { return g.Reach != ReachesNobody || h.Reach == ReachesNobody }
	switch {
	case h.Obstacle != "":
		next = move{to: m.best(anyGateway), reason: h.Obstacle, failed: true}
	case h.Phase == Exporting && m.isOverdue(h, h.phaseSince, exportPatience):
		next = move{to: m.best(suits), reason: "the export of the volume does not end", failed: true}
	case h.Stopping:
		next = move{to: m.best(suits), reason: "server " + h.Server + " stops"}
	case h.Answering && h.Stranger != "": // no other gateway would claim the address
	case m.isCordoned(h) && h.Phase == Exported:
		isBetter := func(g *gateway) bool { return suits(g) && !m.isCordoned(g) && g.Failures == 0 }
		next = move{to: m.best(isBetter), reason: "server " + h.Server + " is cordoned, in maintenance or drained"}
	}
	if next.to == nil {
		return move{}
	}
	return next
}

// witness returns a gateway that has shown that the holder is cut off from the clients, or nil (rule G13).
func (m *Master) witness() *gateway {
	h := m.holder
	var g *gateway
	if h.Misses > 0 {
		g = m.best(func(g *gateway) bool { return g.Reach > max(h.Reach, NotProbed) })
	}
	switch {
	case g == nil:
		m.witnessed = 0
	case m.witnessed == 0 || h.Misses < m.witnessed:
		m.witnessed = h.Misses
	case h.Misses >= m.witnessed+missesMin:
		return g
	}
	return nil
}

// ErrGathering is the error of Move while a master still lacks reports. The caller should try again soon.
var ErrGathering = errors.New(gathering)

// Move moves the share to the named gateway, or to the best other one if to is "". It returns that gateway's name, and
// changes nothing with dryRun. The move is given up if that gateway stops being ready.
func (m *Master) Move(to string, dryRun bool) (string, error) {
	g := m.named(to)
	if to == "" {
		g = m.best(anyGateway)
	}
	switch {
	case g != nil && g == m.holder:
		return to, nil
	case m.gathers() && (m.holder == nil || g == nil || m.isCordoned(g)):
		return "", ErrGathering
	case m.holder == nil:
		return "", fmt.Errorf("no gateway serves the share now: %s", m.reason)
	case m.holder.Answering && m.holder.Stranger != "":
		return "", fmt.Errorf("no other gateway would claim the share's address, because %s", m.holder.conflict())
	case g == nil && to == "":
		return "", fmt.Errorf("no other gateway can serve the share%s", m.obstacles())
	case g == nil:
		return "", fmt.Errorf("there is no gateway %.120q; `blockrepl share show` lists the gateways", to)
	case !m.isReady(g):
		return "", fmt.Errorf("gateway %s cannot serve the share: %s", to, m.whyNotReady(g))
	case m.isCordoned(g) && (!m.isCordoned(m.holder) || m.best(func(o *gateway) bool { return !m.isCordoned(o) }) != nil):
		return "", finding.Errorf("server %s is cordoned, in maintenance or drained, so the share would leave gateway %s again at once; to end that: %v",
			g.Server, g.Gateway, finding.Run("server uncordon", g.Server))
	}
	if !dryRun {
		m.wish = wish{token: m.holder.Token, to: g}
	}
	return g.Gateway, nil
}

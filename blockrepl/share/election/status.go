package election

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: master.go, after each decision. Does: says whether the share is served, and why not. Goes to: the status,
// the metrics and the events.

const (
	gathering  = "the volume's master waits for the reports of the gateways"
	superseded = "another cluster has taken over the volume, so its data here is out of date"
)

// namedMax bounds the gateways whose obstacles a reason names.
const namedMax = 5

// judgeState sets the share's state. A share that is unserved stays so while gateways try again and again, so that its
// alert does not come and go.
func (m *Master) judgeState(obstacle string) {
	h := m.holder
	switch {
	case m.volume.Superseded:
		m.state = client.ShareUnserved
		m.reason = superseded
	case h != nil && !h.Answering && h.Stranger != "":
		m.state = client.ShareUnserved
		m.reason = h.conflict() + "; the share is served again when that host has been silent for a minute"
	case h != nil && h.Answering && m.move.to == nil:
		m.state = client.ShareServed
		m.reason = ""
		if h.Outdated != "" {
			m.reason = fmt.Sprintf("gateway %s cannot apply the last change of the share or its volume: %s", h.Gateway, h.Outdated)
		}
	case h == nil && obstacle != "":
		m.state = client.ShareUnserved
		m.reason = obstacle
	case h == nil && m.taker == nil && !m.awaitsWriter() && !m.gathers() && !m.isAnyReleasing():
		m.state = client.ShareUnserved
		m.reason = "no gateway can serve the share" + m.obstacles()
	case m.state != client.ShareUnserved:
		m.state = client.ShareMoving
		m.reason = m.progress()
	}
}

func (g *gateway) conflict() string {
	return fmt.Sprintf("gateway %s hears another host (%s) at the share's address", g.Gateway, g.Stranger)
}

// Uptake says what has become of a version of the share, as of the last Decide.
func (m *Master) Uptake(version uint64) Uptake {
	switch h := m.holder; {
	case h == nil && m.taker == nil && m.state == client.ShareUnserved:
		return Uptake{Caveat: "no gateway serves the share now, so the change applies at its next start"}
	case h == nil || h.Phase != Exported:
		return Uptake{Pending: m.progress()}
	case h.Applied >= version:
		return Uptake{}
	case h.Outdated != "":
		return Uptake{Pending: "gateway " + h.Gateway + " says: " + h.Outdated}
	default:
		return Uptake{Pending: "gateway " + h.Gateway + " still has the earlier settings"}
	}
}

// isAnyReleasing reports whether a gateway that has not failed is about to be ready again.
func (m *Master) isAnyReleasing() bool {
	return slices.ContainsFunc(m.gateways, func(g *gateway) bool {
		return g.Phase == Releasing && g.Failures == 0 && !g.Stopping && m.isFresh(g) && m.now-g.phaseSince < ReleaseTimeout
	})
}

// progress says what a share that is moving waits for.
func (m *Master) progress() string {
	switch h := m.holder; {
	case h != nil && m.move.to != nil:
		return m.move.reason
	case h != nil && h.Phase == Exporting:
		return "gateway " + h.Gateway + " exports the volume"
	case h != nil:
		return "gateway " + h.Gateway + " is about to answer at the share's address"
	case m.taker != nil:
		return "gateway " + m.taker.Gateway + " takes the volume"
	}
	return gathering
}

// whyNotReady says why g cannot take the volume.
func (m *Master) whyNotReady(g *gateway) string {
	switch {
	case !m.isFresh(g):
		return "it does not report"
	case g.Obstacle != "":
		return g.Obstacle
	case g.Stopping:
		return "it stops, or its server does"
	case g.Failure != "":
		return g.Failure
	}
	return "it has not released the volume yet"
}

// obstacles returns the end of a sentence that says why the gateways other than the holder are not ready.
func (m *Master) obstacles() string {
	var list []string
	for _, g := range m.gateways {
		if g != m.holder && len(list) < namedMax {
			list = append(list, g.Gateway+": "+m.whyNotReady(g))
		}
	}
	if len(list) == 0 {
		return ", because none reports; start blockrepl-shares.service on the hosts that should serve it"
	}
	return ": " + strings.Join(list, "; ")
}

// Status returns the status as of the last Decide, without its field Share.
func (m *Master) Status() client.ShareStatus {
	status := client.ShareStatus{State: m.state, Reason: m.reason, AwaitedClients: m.presence.awaited(), ClientsUnknown: m.presence.connected == nil}
	if h := m.holder; h != nil {
		status.Gateway = h.Gateway
		status.Since = h.Since
		status.Space = h.Space
		status.Notices = h.appendNotices(nil)
		status.Stranger = h.Stranger
		status.Clients = addressesOf(h.open(), ConnectionsMax)
		slices.SortFunc(status.Clients, netip.Addr.Compare)
	}
	for _, g := range m.gateways {
		if m.isGone(g) {
			continue
		}
		listed := client.ShareGateway{Name: g.Gateway, Server: g.Server, Obstacle: g.Obstacle}
		hasFailed := g.Waiting || g.Failures > 0 && m.state != client.ShareServed && g.Phase == Idle
		if g != m.holder && (g.Stopping || hasFailed) {
			listed.Obstacle = m.whyNotReady(g)
		}
		status.Gateways = append(status.Gateways, listed)
		if g != m.holder {
			status.Notices = g.appendNotices(status.Notices)
		}
	}
	return status
}

func (g *gateway) appendNotices(list []client.ShareNotice) []client.ShareNotice {
	for _, text := range g.Notices[:min(len(g.Notices), NoticesMax-len(list))] {
		list = append(list, client.ShareNotice{Gateway: g.Gateway, Text: Text(text)})
	}
	return list
}

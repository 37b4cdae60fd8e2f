package election

import (
	"net/netip"
	"slices"
)

// Comes from: gateway.go and master.go. Does: carries the news of expired NFS clients to the master. Goes to: the events.

// Expiry describes an NFS client that has lost its open files and locks.
type Expiry struct {
	Client  string     `json:"client"` // the name that the client has chosen
	Address netip.Addr `json:"address,omitzero"`
	Reason  string     `json:"reason"`
	// FirstReport is the number of the first report with this expiry. The later ones repeat it until a master has answered.
	FirstReport uint64 `json:"first_report"`
}

// Define tells the gateway the share's definition, at the start and with each Change.
func (g *Gateway) Define(d *Definition) {
	g.floats = d.Address.IsValid()
}

// SeeExpiries takes what the export has said, at CallCheck and before CallRelease.
func (g *Gateway) SeeExpiries(expired []Expiry) {
	for _, e := range expired {
		if len(g.expired) < ExpiriesMax {
			e.FirstReport = g.reported + 1
			g.expired = append(g.expired, e)
		}
	}
}

// forgetExpiries is called when the report with the given number has been answered.
func (g *Gateway) forgetExpiries(number uint64) {
	g.expired = slices.DeleteFunc(g.expired, func(e Expiry) bool { return e.FirstReport <= number })
}

// noteExpiries keeps the expiries that are new since the sender's last report, which g still holds.
func (m *Master) noteExpiries(g *gateway, from Sender, list []Expiry) {
	for _, e := range list {
		isNew := g.Process != from.Process || e.FirstReport > g.Number
		if isNew && len(m.expired) < ExpiriesMax {
			e.Client = Text(e.Client)
			e.Reason = Text(e.Reason)
			m.expired = append(m.expired, e)
		}
	}
}

// Expiries returns the expiries of which the master has heard since the last call.
func (m *Master) Expiries() []Expiry {
	list := m.expired
	m.expired = nil
	return list
}

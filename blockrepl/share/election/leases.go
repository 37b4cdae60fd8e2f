package election

import (
	"net/netip"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: gateway.go and master.go. Does: decides which lease nfsd names to the clients (rule G15), and carries the
// news of expired clients to the master. Goes to: the reports and the orders.

// Renewal returns the lease that nfsd names to its clients, and within which they renew their locks. If that is less than
// the share's lease, the gateway itself keeps the locks for the rest of the time.
//
// A share with a port always has the shortest renewal. Its next gateway cannot reset the connections to a dead one, and
// Linux gives such a connection up only after this time.
func (d *Definition) Renewal() time.Duration {
	if d.ShortRenewal || d.Port != 0 {
		return client.ShareLeaseMin
	}
	return d.Lease()
}

// ClientLeases is what a running export says about the leases of its NFS clients.
type ClientLeases struct {
	// LongRenewal is set while a client may go by a renewal above client.ShareLeaseMin, perhaps that of an earlier export.
	LongRenewal bool
	Expired     []Expiry // since the export was last asked
}

// Expiry describes an NFS client that has lost its open files and locks.
type Expiry struct {
	Client  string     `json:"client"` // the name that the client has chosen
	Address netip.Addr `json:"address,omitzero"`
	Reason  string     `json:"reason"`
	// FirstReport is the number of the first report with this expiry. The later ones repeat it until a master has answered.
	FirstReport uint64 `json:"first_report"`
}

// leaseTimes are the times that nfsd accepts only at its start.
type leaseTimes struct{ lease, renewal time.Duration }

// clientLeases is the part of a Gateway that is about the leases of NFS clients.
type clientLeases struct {
	defined    leaseTimes // zero unless the share is for NFS
	taken      leaseTimes // of the current tenure
	allowsLong bool       // the last word of a master; a master of 0.5.0 says nothing
	long       bool       // ClientLeases.LongRenewal, which is assumed until the export has been asked
	restarts   bool       // the gateway has given the volume up only to change the times, and wants it back
	expired    []Expiry
}

func (l *clientLeases) wanted() leaseTimes {
	times := l.defined
	if !l.allowsLong {
		times.renewal = min(times.renewal, client.ShareLeaseMin)
	}
	return times
}

func (l *clientLeases) isNFS() bool { return l.defined.lease != 0 }

func (l *clientLeases) beginTenure() {
	l.taken = l.wanted()
	l.long = l.isNFS()
	l.restarts = false
}

// Define tells the gateway the share's definition, at the start and with each Change.
func (g *Gateway) Define(d *Definition) {
	g.floats = d.Address.IsValid()
	g.leases.defined = leaseTimes{}
	if d.Kind == client.ShareNFS {
		g.leases.defined = leaseTimes{d.Lease(), d.Renewal()}
	}
}

// needsRestart reports whether the export must restart with other times. Beside a stranger it could not get its address back,
// so it then restarts only for a change by the operator.
func (g *Gateway) needsRestart() bool {
	wanted, taken := g.leases.wanted(), g.leases.taken
	return wanted.lease != taken.lease || wanted != taken && g.watch.stranger == ""
}

// SeeLeases takes what the export has said, at CallCheck and before CallRelease.
func (g *Gateway) SeeLeases(seen ClientLeases) {
	l := &g.leases
	l.long = seen.LongRenewal
	for _, e := range seen.Expired {
		if len(l.expired) < ExpiriesMax {
			e.FirstReport = g.reported + 1
			l.expired = append(l.expired, e)
		}
	}
}

func (l *clientLeases) addTo(r *Report) {
	r.KeepsLeases = l.isNFS()
	r.LongRenewal = l.long && r.Phase.Holds()
	r.Restarts = l.restarts
	r.Expired = slices.Clone(l.expired)
}

// learn takes the answer to the report with the given number.
func (l *clientLeases) learn(number uint64, order *Order) {
	l.expired = slices.DeleteFunc(l.expired, func(e Expiry) bool { return e.FirstReport <= number })
	if order.AllowsLongRenewal != nil {
		l.allowsLong = *order.AllowsLongRenewal
	}
}

// allowsLongRenewal returns the field of that name for an order to g. A master that still lacks reports leaves a gateway
// to what it knows, unless that gateway is about to export.
func (m *Master) allowsLongRenewal(g *gateway) *bool {
	if !g.KeepsLeases {
		return nil
	}
	allKeep := !slices.ContainsFunc(m.gateways, func(other *gateway) bool { return !other.KeepsLeases })
	if allKeep && m.gathers() && g != m.taker {
		return nil
	}
	return &allKeep
}

// wouldDropLocks reports whether g would end its grace period before the holder's idle clients notice a move. That does not
// count if the holder cannot serve them, because they would otherwise wait for ever.
func (m *Master) wouldDropLocks(g *gateway) bool {
	h := m.holder
	return !g.KeepsLeases && h != nil && h.LongRenewal && h.Phase == Exported && h.Obstacle == "" && h.Misses == 0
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

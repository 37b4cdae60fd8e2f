package replica

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a split brain, and both sides' client maps. Does: rejects a client that wrote on the other side, because
// its file system would miss those writes here. Goes to: the client's connections, which close without a reply, so that
// it returns to its side or waits for the operator.

// rejectedClientsMax bounds how many clients the status names as rejected during a split brain.
const rejectedClientsMax = 8

// sendClientMap sends our client map (the list of clients that may write) to the other side of a split brain whenever
// it has changed.
func (r *Replica) sendClientMap() {
	if r.splitBy.IsZero() {
		return
	}
	for _, p := range r.peers {
		if t := &r.clientMaps.Numbered; p.split && p.session != 0 && p.clientMapSent < t.AsOf && p.role != roster.Witness {
			p.clientMapSent = t.AsOf
			r.send(p, &wire.Clients{Table: t.Encode()})
		}
	}
}

func (r *Replica) onClients(p *peer, m *wire.Clients) {
	t, err := writers.Decode(m.Table)
	if err != nil {
		r.closeLink(p, health.Quote(err.Error()))
		return
	}
	if p.split {
		p.stayers = t.Stayers() // before Since, which marks clients as attached that have left
		if p.clients != nil {
			t.Since(p.clients)
		}
		p.clients = &t
		r.dropSplitClients()
	}
}

// WroteThere returns a server on the other side of a split brain if the client last wrote on that side, or
// zero.
func (r *Replica) WroteThere(identity string) record.ServerID {
	if r.splitBy.IsZero() {
		return record.ServerID{}
	}
	there := func(id record.ServerID) bool { p := r.peer(id); return p != nil && p.split }
	identity = writers.Identity(identity)
	for _, p := range r.peers {
		if p.split && p.role != roster.Witness && writers.WroteThere(identity, &r.clientMaps.Numbered, p.clients, p.agreedThrough, there) {
			return p.id
		}
	}
	return record.ServerID{}
}

// StayersThere returns the clients that use the other side of a split brain, whether or not they are connected. They have
// written there, or have arrived there with a token that this side has never seen.
func (r *Replica) StayersThere() (identities []string) {
	for _, p := range r.peers {
		if p.clients == nil {
			continue
		}
		for _, s := range p.stayers {
			if !r.WroteThere(s.Identity).IsZero() || s.Token > r.clientMaps.Numbered.HighestToken(s.Identity) {
				identities = append(identities, s.Identity)
			}
		}
	}
	return identities
}

// KeepOff is like WroteThere, for a client that is connecting. If the client wrote on the other side of a split brain,
// KeepOff also lists it as rejected in the status.
func (r *Replica) KeepOff(identity string) record.ServerID {
	id := r.WroteThere(identity)
	if !id.IsZero() && !slices.Contains(r.rejectedClients, identity) && len(r.rejectedClients) < rejectedClientsMax {
		r.rejectedClients = append(r.rejectedClients, identity)
	}
	return id
}

// dropSplitClients closes the connections of clients that have written on the other side of a split brain.
func (r *Replica) dropSplitClients() {
	for _, a := range r.attachments {
		if a.otherSide.IsZero() && r.markOtherSide(a) {
			r.abort(a, health.Fact(health.WhyWroteThere, a.otherSide))
		}
	}
}

// markOtherSide reports whether an attachment's client wrote on the other side of a split brain, and notes that in the
// attachment.
func (r *Replica) markOtherSide(a *attachment) bool {
	if !a.internal {
		a.otherSide = r.KeepOff(a.identity)
	}
	return !a.otherSide.IsZero()
}

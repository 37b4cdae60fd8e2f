package writers

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A client attaches with its first write, but it can hold a cache long before that. After a live migration a VM may keep
// a file system mounted for days without a write. If its host hangs, no server that answers knows of the VM. So a client
// with the export option `reconnects` announces its arrival in a mark. A later writer or a rollback then shuts the client
// out as if it had attached. An arrival keeps other clients out only if it is the volume's Keeper.

const (
	// arrivalsMax bounds ClientMap.Arrivals. The oldest is forgotten.
	arrivalsMax = 64
	// arrivalBytes bounds the size of an Arrival as JSON.
	arrivalBytes = 2*entryBytes + escapeBytes*identityMax
)

// Arrival is a writable connection that has neither attached nor disconnected cleanly.
type Arrival struct {
	Identity  string    `json:"identity"`
	Token     uint64    `json:"token,omitempty"`
	Handshake Handshake `json:"handshake"`
	// View is 0 until the client has read data; see view.go. Invariant: all arrivals of a client have the same View.
	View record.Seq `json:"view,omitempty"`
	// Successor is set for the announced target of a migration. It may follow a holder of any name, as a namesake may, and
	// its token is above those of all names. Invariant: all arrivals of a client have the same Successor.
	Successor bool `json:"successor,omitempty"`
}

// isOf reports whether a belongs to the client with this identity and token. Only a token shows that.
func (a Arrival) isOf(identity string, token uint64) bool {
	return a.Identity == identity && a.Token == token && token != 0
}

func (a Arrival) isSameConnection(o Arrival) bool {
	return a.Identity == o.Identity && a.Token == o.Token && a.Handshake == o.Handshake
}

// ArrivalOf returns the oldest arrival of the client with this identity and token.
func (t *ClientMap) ArrivalOf(identity string, token uint64) (_ Arrival, found bool) {
	for _, a := range t.Arrivals {
		if a.isOf(identity, token) {
			return a, true
		}
	}
	return Arrival{}, false
}

// IsSuccessor reports whether the client with this identity and token has arrived as a successor, and has not attached.
func (t *ClientMap) IsSuccessor(identity string, token uint64) bool {
	a, _ := t.ArrivalOf(identity, token)
	return a.Successor
}

// Knows reports whether announcing a would add nothing, because a is listed, or its client has attached.
func (t *ClientMap) Knows(a Arrival) bool {
	switch i := slices.IndexFunc(t.Arrivals, a.isSameConnection); {
	case i >= 0:
		return a.View == 0 || t.Arrivals[i].View != 0
	case a.Token != 0:
		return a.Token <= t.Token(a.Identity)
	}
	attached := t.LastHandshake(a.Identity, true)
	return !attached.IsZero() && !a.Handshake.After(attached)
}

// Keeper returns the arrival that holds an unshared volume while no client is attached. That is the oldest one with a token
// that is a successor or has the name of the last writer, such as a VM after its migration or restore. Any other client may
// only be reading, which NBD does not show, so it keeps nobody out.
func (t *ClientMap) Keeper() (_ Arrival, found bool) {
	if len(t.Arrivals) == 0 || t.Holder() != nil {
		return Arrival{}, false
	}
	lastWriter := t.Rival("", false).Identity
	for _, a := range t.Arrivals {
		continuesWriter := a.Successor || a.Identity == lastWriter
		if a.Token != 0 && continuesWriter && !t.outdates(a.View) {
			return a, true
		}
	}
	return Arrival{}, false
}

// HighestToken returns the highest token with which an identity has attached or arrived, or 0.
func (t *ClientMap) HighestToken(identity string) uint64 {
	token := t.Token(identity)
	for _, a := range t.Arrivals {
		if a.Identity == identity {
			token = max(token, a.Token)
		}
	}
	return token
}

// HighestTokenOfAll is like HighestToken, for all identities.
func (t *ClientMap) HighestTokenOfAll() (token uint64) {
	for _, e := range t.Entries {
		token = max(token, e.Token)
	}
	for _, a := range t.Arrivals {
		token = max(token, a.Token)
	}
	return token
}

// Expected returns the clients without a token that have not disconnected cleanly, and so may come back.
func (t *ClientMap) Expected() (identities []string) {
	for _, e := range t.Entries {
		if e.Standing == Expected {
			identities = append(identities, e.Identity)
		}
	}
	for _, a := range t.Arrivals {
		if a.Token == 0 {
			identities = append(identities, a.Identity)
		}
	}
	return identities
}

// noteArrivals applies the arrival and the departure in b.
func (t *ClientMap) noteArrivals(b *Bars) {
	if a := b.Arrives; a != nil && len(a.Identity) <= identityMax && !t.Knows(*a) {
		t.arrive(*a)
	}
	if b.Departs != nil {
		t.takeArrivals(b.Departs.isSameConnection)
	}
}

// arrive lists a connection. Its client keeps the first view that it has had, because its cache outlasts a connection.
func (t *ClientMap) arrive(a Arrival) {
	first, _ := t.ArrivalOf(a.Identity, a.Token)
	t.Arrivals = slices.Clone(t.Arrivals)
	if !slices.ContainsFunc(t.Arrivals, a.isSameConnection) {
		t.Arrivals = append(t.Arrivals, a)
	}
	for i := range t.Arrivals {
		if o := &t.Arrivals[i]; o.isOf(a.Identity, a.Token) {
			o.View = cmp.Or(first.View, a.View)
			o.Successor = first.Successor || a.Successor
		}
	}
	t.trimArrivals()
}

// trimArrivals keeps the arrivals within the bytes that the entries leave free. They evict no entry, because every release must
// derive the same entries from the same records.
func (t *ClientMap) trimArrivals() {
	room := min(arrivalsMax, (bytesMax-t.size())/arrivalBytes)
	t.Arrivals = t.Arrivals[max(0, len(t.Arrivals)-room):]
}

// takeArrivals removes the arrivals that match, and returns them.
func (t *ClientMap) takeArrivals(match func(Arrival) bool) (taken []Arrival) {
	var kept []Arrival
	for _, a := range t.Arrivals {
		if match(a) {
			taken = append(taken, a)
		} else {
			kept = append(kept, a)
		}
	}
	t.Arrivals = kept
	return taken
}

// outlasts reports whether a may still write after the attach mark m, as the target of a live migration may after its
// source.
func (a Arrival) outlasts(m *MarkPayload, shared bool) bool {
	switch {
	case a.Successor:
		return !m.Takeover && a.Token > m.Token
	case a.Identity != m.Identity:
		return shared
	case a.Token != 0:
		return a.Token > m.Token
	}
	return !m.Takeover && a.Handshake.After(m.Handshake)
}

// endArrivals gives the matching arrivals the entries that they would have if they had attached, so that the rules for
// former writers apply to them. A client without a token needs an entry only for a takeover, which bars it.
func (t *ClientMap) endArrivals(takeover bool, match func(Arrival) bool) {
	for _, a := range t.takeArrivals(match) {
		e := Entry{Identity: a.Identity}
		if was := t.entry(a.Identity); was != nil {
			e = *was
		}
		switch {
		case a.Token != 0:
			e.Token = a.Token
			t.put(e)
		case takeover && e.Standing == Clear:
			e.Standing = Expected
			t.put(e)
		}
	}
}

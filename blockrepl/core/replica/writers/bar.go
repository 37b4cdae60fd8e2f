package writers

import "slices"

// A client without a token reconnects with the export name that it started with, so no server can tell a displaced
// client from a newly started one. The displaced client's name is therefore barred until the operator admits it. A bar
// does not apply to a connection with a token, because the token shows whether that client is the displaced one.

// barsMax bounds the clients that one mark bars. Further ones are only disconnected.
const barsMax = 1024

// Standing says whether a client without a token may come back.
type Standing uint8

// The standings. Their numbers are stored.
const (
	Clear    Standing = iota // the client has a token, or has disconnected cleanly
	Expected                 // the client has not disconnected cleanly, so it may reconnect and resend writes
	Barred                   // the client may not write
)

// Bars is the part of a mark that bars, admits or announces clients.
type Bars struct {
	Add   []Bar  `json:"add,omitempty"`
	Admit string `json:"admit,omitempty"` // the identity whose bar is lifted
	Lift  string `json:"lift,omitempty"`  // the identity whose inherited bar is lifted; see legacy.go
	// Arrives and Departs add and remove an entry of ClientMap.Arrivals.
	Arrives *Arrival `json:"arrives,omitempty"`
	Departs *Arrival `json:"departs,omitempty"`
}

// Bar names a client that a command has disconnected.
type Bar struct {
	Identity string `json:"identity"`
	Token    uint64 `json:"token,omitempty"` // the lowest token with which the client may return; 0: unchanged
}

// BarsFor returns the Bars that shut these clients out, or nil if there are none.
func BarsFor(identities []string) *Bars {
	var b Bars
	for _, identity := range identities {
		if !isReserved(identity) && len(b.Add) < barsMax {
			b.Add = append(b.Add, Bar{Identity: Identity(identity)})
		}
	}
	if len(b.Add) == 0 {
		return nil
	}
	return &b
}

// Mark returns the mark payload that carries b, and changes no snapshot.
func (b *Bars) Mark() Command { return Command{Done: true, Bars: b} }

// IsBarred reports whether the client identity may write only with a token.
func (t *ClientMap) IsBarred(identity string) bool {
	e := t.entry(identity)
	return e != nil && e.Standing == Barred
}

// BarredClients returns the identities that may write only with a token, in ascending order.
func (t *ClientMap) BarredClients() (identities []string) {
	for i := range t.Entries {
		if t.Entries[i].Standing == Barred {
			identities = append(identities, t.Entries[i].Identity)
		}
	}
	return identities
}

// displace ends e, because the attach mark m competes with it. Only a client's takeover bars e. Without a takeover the
// clients take turns, as the hosts of a failover pair do, and each must be able to come back.
func (e *Entry) displace(m *MarkPayload) {
	// An entry that a server of release 0.5.0 has stored has no standing.
	mayReturn := e.Standing == Expected || e.Attached && e.Token == 0 && !isReserved(e.Identity)
	e.Attached = false
	switch {
	case !mayReturn:
	case m.Takeover && !isReserved(m.Identity):
		e.Standing = Barred
	default:
		e.Standing = Clear
	}
}

// detach ends e with the detach mark m.
func (e *Entry) detach(m *MarkPayload) {
	e.Attached = false
	if e.Standing == Expected && !m.Broken {
		e.Standing = Clear
	}
}

// standingAfter returns the standing of the client that attaches with m. A bar outlasts an attachment with a token,
// because the displaced client of the same name may still be trying to reconnect.
func (t *ClientMap) standingAfter(m *MarkPayload) Standing {
	switch {
	case isReserved(m.Identity):
	case m.OwnToken() == 0:
		return Expected
	case t.IsBarred(m.Identity):
		return Barred
	}
	return Clear
}

// applyBars bars and admits clients. A client that has never written gets an entry without a generation.
func (t *ClientMap) applyBars(b *Bars) {
	for _, bar := range b.Add {
		e := Entry{Identity: bar.Identity}
		if was := t.entry(bar.Identity); was != nil {
			e = *was
		}
		e.Attached, e.Standing, e.Token = false, Barred, max(e.Token, bar.Token)
		t.put(e)
	}
	if b.Lift != "" {
		t.lift(b.Lift)
	}
	i, found := t.find(b.Admit)
	if !found || t.Entries[i].Standing != Barred {
		return
	}
	t.Entries[i].Standing = Clear
	if t.Entries[i] == (Entry{Identity: b.Admit}) {
		t.Entries, t.bytes = slices.Delete(t.Entries, i, i+1), 0
	}
}

package writers

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// QEMU reconnects only with its next request, which may come days after a server has closed its connection. So the
// attachment of such a client stays when its connection ends, until its door (proxy) says that the client has left.

// stayingMax bounds ClientMap.Staying. The oldest that has ended is forgotten, or else the oldest.
const stayingMax = 64

// noteStaying applies the attach mark with the number gen to t.Staying. It must run after the mark is applied to
// t.Entries.
func (t *ClientMap) noteStaying(gen record.Seq, m *MarkPayload) {
	var kept []record.Seq
	for _, g := range t.Staying {
		if slices.ContainsFunc(t.Entries, func(e Entry) bool { return e.Gen == g }) {
			kept = append(kept, g)
		}
	}
	if m.Stays {
		kept = append(kept, gen)
	}
	if len(kept) > stayingMax {
		i := max(0, slices.IndexFunc(kept, func(g record.Seq) bool { return !t.Live(uint64(g)) }))
		kept = slices.Delete(kept, i, i+1)
	}
	t.Staying = kept
}

// Stays reports whether e is attached, and outlasts its connections.
func (t *ClientMap) Stays(e Entry) bool { return e.Attached && slices.Contains(t.Staying, e.Gen) }

// OwnToken returns the token with which the client of e has attached. Entry.Token may be that of an earlier client.
func (e Entry) OwnToken() uint64 {
	if e.Standing == Expected {
		return 0
	}
	return e.Token
}

// Stayers returns the clients that use the volume whether or not they are connected, each with its token. Those are the
// attachments that stay, and the arrivals with a token. Nothing shows that the client of any other arrival has come back,
// and left.
func (t *ClientMap) Stayers() (list []Bar) {
	for _, e := range t.Entries {
		if t.Stays(e) {
			list = append(list, Bar{e.Identity, e.OwnToken()})
		}
	}
	for _, a := range t.Arrivals {
		if a.Token != 0 {
			list = append(list, Bar{a.Identity, a.Token})
		}
	}
	return list
}

// ArrivalsUpTo returns the arrivals that end when the connection of last ends cleanly: last itself and, if it has a
// token, the earlier connections with that token.
func (t *ClientMap) ArrivalsUpTo(last Arrival) []Arrival {
	return slices.DeleteFunc(slices.Clone(t.Arrivals), func(a Arrival) bool {
		earlier := a.isOf(last.Identity, last.Token) && !a.Handshake.After(last.Handshake)
		return !a.isSameConnection(last) && !earlier
	})
}

// TokenAbove returns the lowest token above highest that ends in the bits of tag. Two clients that begin at the same
// moment thus get different tokens, by which Tenure tells them apart.
func TokenAbove(highest, tag uint64) uint64 { return (highest | tagMask) + 1 + tag&tagMask }

// Claimants returns the names of the clients that are attached or have arrived, in ascending order.
func (t *ClientMap) Claimants() (names []string) {
	for _, e := range t.Entries {
		if e.Attached {
			names = append(names, e.Identity)
		}
	}
	for _, a := range t.Arrivals {
		names = append(names, a.Identity)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

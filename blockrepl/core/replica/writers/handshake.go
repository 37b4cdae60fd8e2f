package writers

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A connection's first write may lie in the network while its client reconnects, repeats the write, and overwrites it.
// The standby path of a multipath device and the target of a live migration also write after another connection has
// attached. They differ from the abandoned connection in that they were opened after that other connection. So each
// attach mark says when its connection was opened.

// handshakesMax bounds ClientMap.Handshakes. The oldest is forgotten.
const handshakesMax = 16

// Handshake is the moment at which a connection was opened. Its zero value means unknown.
type Handshake struct {
	// Seq is the commit number at that moment, or 0 if the volume had no master.
	Seq record.Seq `json:"seq,omitempty"`
	// Time, in ns since 1970, is read from the master's clock if the master answers, and else from the server's own.
	// Handshakes with the same Seq had the same master, so the servers' clocks need not agree.
	Time int64 `json:"time"`
}

// IsZero reports whether the moment is unknown.
func (h Handshake) IsZero() bool { return h == Handshake{} }

// After reports whether h was later than o.
func (h Handshake) After(o Handshake) bool {
	if h.Seq != 0 && o.Seq != 0 && h.Seq != o.Seq {
		return h.Seq > o.Seq
	}
	return h.Time > o.Time
}

// AttachedHandshake is the handshake of the connection that has attached with generation Gen.
type AttachedHandshake struct {
	Gen record.Seq `json:"gen"`
	Handshake
}

func (t *ClientMap) noteHandshake(gen record.Seq, h Handshake) {
	if !h.IsZero() {
		kept := t.Handshakes[max(0, len(t.Handshakes)+1-handshakesMax):]
		t.Handshakes = append(slices.Clone(kept), AttachedHandshake{gen, h})
	}
}

func (t *ClientMap) handshakeOf(gen record.Seq) Handshake {
	for _, a := range t.Handshakes {
		if a.Gen == gen {
			return a.Handshake
		}
	}
	return Handshake{}
}

// LastHandshake returns the newest known handshake among the attachments that compete with the client identity.
func (t *ClientMap) LastHandshake(identity string, shared bool) Handshake {
	if shared || len(t.Handshakes) == 0 {
		return t.handshakeOf(t.Rival(identity, shared).Gen)
	}
	return t.Handshakes[len(t.Handshakes)-1].Handshake
}

// Overtaken reports whether a competing connection that was opened after h has attached. The first write of the client
// c on the connection of h may then be stale.
func (t *ClientMap) Overtaken(c Tenure, h Handshake, shared bool) bool {
	rival := t.Rival(c.Identity, shared)
	if h.IsZero() || rival.Gen <= h.Seq || isReserved(rival.Identity) {
		return false
	}
	if rival.Identity == c.Identity && c.Token > rival.Token || t.IsSuccessor(c.Identity, c.Token) {
		return false // a higher token is newer, whenever it was opened
	}
	if theirs := t.handshakeOf(rival.Gen); !theirs.IsZero() {
		return theirs.After(h)
	}
	// The rival's handshake is forgotten, or its mark is of release 0.5.0 and has none.
	// Under the same name it may be the source of a live migration.
	return h.Seq != 0 && rival.Identity != c.Identity
}

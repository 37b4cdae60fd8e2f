package epochs

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Side is the state that two servers compare to detect a split brain: the accepted roster (membership), the journal's
// epoch list and the highest record number known to be committed.
type Side struct {
	Server    roster.Server
	State     *wire.State
	Following record.Epoch // the epoch of the journal's tail, which may be older than the roster's epoch
	Journal   Journal
	Committed record.Seq
}

// SideOf returns the Side described by the status message of server id.
func SideOf(id record.ServerID, g *wire.StatusMessage) *Side {
	return &Side{roster.Server{ID: id, Incarnation: g.Incarnation}, &g.State, g.Following, Journal{g.Epochs, g.Last.Seq}, g.Committed}
}

// Parted reports whether a and b are in a split brain (rule R8), which means that the server with the older roster
// cannot safely follow the other. A server never discards records that it knows to be committed. The rules alone would
// not ask it to, but a server restored from an old copy may have been elected.
func Parted(a, b *Side) bool {
	if b.State.Epoch.Less(a.State.Epoch) {
		a, b = b, a
	}
	if a.State.Epoch == b.State.Epoch || !b.State.Overruled.Less(a.State.Epoch) {
		return false
	}
	at := Common(a.Journal, b.Journal)
	// A copy that predates all of b's epochs is resynced. A witness has no journal that could be too old: it
	// accepts or rejects b's roster by rule R8 alone, and this verdict must agree with that.
	if m, _ := b.State.Member(a.Server.ID); m.Role != roster.Witness && BeforeAll(b.Journal.Epochs, a.Following) {
		return false
	}
	if at == a.Journal.Last { // a has nothing that b lacks, or is a witness
		return !roster.Follows(a.Server, &a.State.Roster, &b.State.Roster, true)
	}
	if at == b.Journal.Last {
		return false // b holds no record of its own side yet, or is a witness
	}
	// gaveUp means that the operator overruled a's journal, and that a learned of this before it could follow b.
	gaveUp := !b.State.Overruled.Less(a.Following)
	// Behind means that b has accepted its side's roster, but its journal shows nothing of that side yet.
	behind := b.Following.Less(a.Following)
	return at < a.Committed && !gaveUp && !behind || !roster.Follows(a.Server, &a.State.Roster, &b.State.Roster, false)
}

package epochs

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Side is the state that two servers compare to detect a split brain: the accepted roster, the journal's
// list and the known commit number.
type Side struct {
	Server    roster.Server
	State     *wire.State
	Following record.Epoch // of its journal, which may be behind the roster's
	Journal   Journal
	Committed record.Seq
}

// SideOf returns the Side described by the greeting of server id.
func SideOf(id record.ServerID, g *wire.StatusMessage) *Side {
	return &Side{roster.Server{ID: id, Incarnation: g.Incarnation}, &g.State, g.Following, Journal{g.Epochs, g.Last.Seq}, g.Committed}
}

// Parted reports a split brain (rule R8): the server with the older roster cannot safely follow the other. It
// never discards records it knows to be committed. The rules alone would not ask it to, but a server restored
// from an old copy may have been elected.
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
	gaveUp := !b.State.Overruled.Less(a.Following) // the operator overruled a's journal, and a learned of that before it could follow
	behind := b.Following.Less(a.Following)        // b accepted its side's roster; its journal shows nothing of that side yet
	return at < a.Committed && !gaveUp && !behind || !roster.Follows(a.Server, &a.State.Roster, &b.State.Roster, false)
}

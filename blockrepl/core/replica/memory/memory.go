// Package memory detects servers that return with less data than they once held (rule M10). Each server remembers how
// far every peer's journal reached and includes that in its status messages. The package is pure.
package memory

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// List remembers how far the journal of each other server has reached. The list is usually stored as part of a journal
// batch that is written anyway.
type List struct {
	Servers []wire.Memory // ascending by Server
	dirty   int           // the number of changes since the list was last stored
	at      time.Duration // when the list was last stored in a journal batch of its own
}

// ManyChanges is the number of changes after which the list is stored with the next batch.
const ManyChanges = 1024

// Of returns a server's entry, or the zero value.
func (l *List) Of(id record.ServerID) wire.Memory {
	if i, ok := l.find(id); ok {
		return l.Servers[i]
	}
	return wire.Memory{}
}

func (l *List) find(id record.ServerID) (int, bool) {
	return slices.BinarySearchFunc(l.Servers, id, func(m wire.Memory, id record.ServerID) int { return m.Server.Compare(id) })
}

// Note sets the entry of m.Server.
func (l *List) Note(m wire.Memory) {
	i, ok := l.find(m.Server)
	if !ok {
		l.Servers = slices.Insert(l.Servers, i, m)
	}
	l.Servers[i] = m
	l.dirty++
}

// Changed reports whether at least n changes are unsaved.
func (l *List) Changed(n int) bool { return l.dirty >= n }

// Due reports whether the list has unsaved changes that should get a journal batch of their own. It returns true at
// most once in the interval every.
func (l *List) Due(now, every time.Duration) bool {
	if l.dirty == 0 || now-l.at < every {
		return false
	}
	l.at = now
	return true
}

// Dirty reports whether the list has changed since ToStore.
func (l *List) Dirty() bool { return l.dirty != 0 }

// ToStore returns a copy of the list for a journal batch (saved.Store), and marks the list as saved.
func (l *List) ToStore() []wire.Memory {
	l.dirty = 0
	return slices.Clone(l.Servers)
}

// ToSend copies the list for a status message. A volume that has moved often remembers more servers than the message
// can hold, so ToSend then omits some servers that are no longer members.
func (l *List) ToSend(r *roster.Roster) []wire.Memory {
	excess := len(l.Servers) - wire.MaxServers
	return slices.DeleteFunc(slices.Clone(l.Servers), func(m wire.Memory) bool {
		if excess <= 0 {
			return false
		}
		_, member := r.Member(m.Server)
		if !member {
			excess--
		}
		return !member
	})
}

// Amnesia returns the evidence that a peer has lost data, or the zero Reason. It compares the peer's status message g
// with known, which is what this server remembers of the peer. in is the peer's entry in the in-sync set, or zero if it
// has none.
func Amnesia(known *wire.Memory, in roster.Server, g *wire.StatusMessage) health.Reason {
	switch {
	case g.Distrusted:
		return health.Fact(health.WhyHighWater)
	case known.Server.IsZero():
		return health.Reason{}
	case known.Incarnation != g.Incarnation && !in.ID.IsZero() && in.Incarnation == g.Incarnation:
		return health.Reason{} // known describes the previous data directory, and the new one has been admitted since
	case known.Incarnation != g.Incarnation:
		return health.Fact(health.WhyDirReplaced, g.Incarnation, known.Incarnation, known.Durable.Seq)
	case g.Following.Less(known.Epoch):
		return health.Fact(health.WhyOldCopy, g.Following, known.Epoch)
	case g.Following == known.Epoch && g.Last.Seq < known.Durable.Seq:
		return health.Fact(health.WhyLostRecords, g.Last.Seq, known.Durable.Seq)
	case g.State.Epoch == known.Epoch && g.State.Number < known.Accepted():
		return health.Fact(health.WhyOldRoster, g.State.Number, known.Accepted(), known.Epoch)
	}
	return health.Reason{}
}

// Own describes this server's own state and journal.
type Own struct {
	*epochs.Side
	Server    roster.Server
	Promised  record.Epoch
	Resyncing bool
}

// Lost returns the evidence in the status message of peer by that this server has lost data, or the zero Reason.
func (o *Own) Lost(by record.ServerID, g *wire.StatusMessage) health.Reason {
	for _, m := range g.Memory {
		switch {
		case m.Server != o.Server.ID || m.Incarnation != o.Server.Incarnation || m.Epoch.Less(o.Following):
		case o.Following.Less(m.Epoch):
			return health.Fact(health.WhyRemembered, by, m.Epoch, o.Following)
		case m.Durable.Seq > o.Journal.Last:
			return health.Fact(health.WhyAcknowledged, by, m.Durable.Seq, m.Epoch, o.Journal.Last)
		case o.State.Epoch == m.Epoch && m.Accepted() > o.State.Number:
			return health.Fact(health.WhyAcceptedLater, by, m.Accepted(), m.Epoch, o.State.Number)
		}
	}
	// This server stores each epoch that it leads before any peer learns of it. So if a peer knows a later epoch of
	// this server, data was lost here. Promised proves nothing, because a candidate may be taking the epoch a second
	// time.
	if own := g.State.Epoch; own.Server == o.Server.ID && o.Following.Less(own) {
		return health.Fact(health.WhyLedLater, by, own, o.Following)
	}
	// Every in-sync server has promised or joined the roster's epoch. If this server is in sync without such a promise,
	// it has lost the promise.
	if m, ok := g.State.Synced(o.Server.ID); ok && m == o.Server && o.Promised.Less(g.State.Epoch) {
		return health.Fact(health.WhyNeverPromised, by, g.State.Epoch)
	}
	if o.lacks(g) {
		return health.Fact(health.WhyCommittedThere, g.Committed, by, o.Journal.Last)
	}
	return health.Reason{}
}

// lacks reports whether the peer knows of committed records that this server must have acknowledged, but does not hold.
// That requires that both servers count this one as in sync, and that the operator has accepted no loss since the
// peer's epoch.
func (o *Own) lacks(g *wire.StatusMessage) bool {
	if g.Committed <= o.Journal.Last || o.Resyncing || !g.State.HasInSync(o.Server.ID) {
		return false
	}
	if m, ok := o.State.Synced(o.Server.ID); !ok || m != o.Server {
		return false
	}
	if epochs.BeforeAll(o.Journal.Epochs, g.Following) {
		return false // the peer is an old copy, and any losses accepted since are pruned from the epoch list
	}
	for i := range o.Journal.Epochs {
		// If another server began an epoch without the records that the peer calls committed, this server has not lost
		// them.
		h := &o.Journal.Epochs[i]
		given := h.Loss || h.First.Seq <= g.Committed && h.Epoch.Server != o.Server.ID
		if given && g.Following.Less(h.Epoch) {
			return false
		}
	}
	return true
}

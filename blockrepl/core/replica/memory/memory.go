// Package memory detects servers that return with less data than they once held (rule M10). Each server
// remembers how far every peer's journal reached and includes that in its greetings. The package is pure.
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

// List holds the remembered positions of other servers. It is usually stored along with other batches.
type List struct {
	Servers []wire.Memory // ascending by Server
	dirty   int           // changes since it was last stored
	at      time.Duration // when it was last stored in a batch of its own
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

// Due reports, at most once per interval, that the list needs a batch of its own.
func (l *List) Due(now, every time.Duration) bool {
	if l.dirty == 0 || now-l.at < every {
		return false
	}
	l.at = now
	return true
}

// Dirty reports whether the list has changed since ToStore.
func (l *List) Dirty() bool { return l.dirty != 0 }

// ToStore copies the list for a Store.
func (l *List) ToStore() []wire.Memory {
	l.dirty = 0
	return slices.Clone(l.Servers)
}

// ToSend copies the list for a greeting. A volume that has moved often remembers more servers than a greeting can hold,
// so the greeting then omits some that are no longer members.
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

// Amnesia returns how greeting g contradicts known, or the zero Reason. in is the peer's entry in the in-sync
// set, or zero if it has none.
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

// Lost returns the evidence in a peer's greeting that this server has lost data, or the zero Reason.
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
	// We store each epoch that we lead before any peer learns of it. Promised proves nothing here: a
	// candidate may be taking the epoch a second time.
	if own := g.State.Epoch; own.Server == o.Server.ID && o.Following.Less(own) {
		return health.Fact(health.WhyLedLater, by, own, o.Following)
	}
	// Every in-sync server has promised or joined the roster's epoch.
	if m, ok := g.State.Synced(o.Server.ID); ok && m == o.Server && o.Promised.Less(g.State.Epoch) {
		return health.Fact(health.WhyNeverPromised, by, g.State.Epoch)
	}
	if o.lacks(g) {
		return health.Fact(health.WhyCommittedThere, g.Committed, by, o.Journal.Last)
	}
	return health.Reason{}
}

// lacks reports whether the peer knows of commits that this server must have acknowledged and does not
// hold: both count it in sync, and no loss that the operator accepted lies between.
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
		// If another server began an epoch without those records, that is not our loss.
		h := &o.Journal.Epochs[i]
		given := h.Loss || h.First.Seq <= g.Committed && h.Epoch.Server != o.Server.ID
		if given && g.Following.Less(h.Epoch) {
			return false
		}
	}
	return true
}

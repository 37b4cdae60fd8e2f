package peer

import (
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A receiver cannot tell data that waits for a full link from data that is lost. So the sender says so: with each heartbeat
// it sends a wire.Queued for the data that has not left yet. The notices travel in order with the data, so they stop only
// shortly before the data arrives, however long the network's own queue is. Whoever waits for data asks again only
// without a notice:
//
//	a slave or a candidate       replica/queued.go
//	the target of a detour       detour.Merger.Queued
//	a resync, a record's repair  Link.Expects
//	a call that carries data     Link.IsCopying

// notice is a Queued that is about to be sent.
type notice struct {
	tag uint64
	v   Volume // set for a cursor
	*wire.Queued
}

// notices returns a notice for each source that has data left to send.
func (o *outbox) notices() (list []notice) {
	o.mu.Lock()
	defer o.mu.Unlock()
	add := func(s source) {
		n := notice{tag: s.state().sender.Tag, Queued: s.queued()}
		if c, ok := s.(*cursor); ok {
			n.v = c.v
		}
		if n.Queued != nil {
			list = append(list, n)
		}
	}
	for s := range o.parked {
		add(s)
	}
	for _, s := range o.ready {
		add(s)
	}
	return list
}

// announceQueued tells the peer of the data that waits for this link. While the peer is heard, it also tells the
// slaves for which the peer is a relay.
func (l *Link) announceQueued(silent bool) {
	for _, n := range l.out.notices() {
		l.Send(n.tag, n.Queued)
		if n.v == nil || silent {
			continue
		}
		for _, id := range l.links.routing.targetsOf(n.v, l.Peer(), n.Next) { // their records have yet to reach the relay
			if target := l.links.To(id); target != nil {
				target.Send(n.tag, &wire.Queued{Data: wire.DataPassed, Next: n.Next})
			}
		}
	}
}

// onQueued passes the peer's notice to whoever waits for the data.
func (l *Link) onQueued(v Volume, m *wire.Queued) {
	switch m.Data {
	case wire.DataStream:
		v.Post(replica.Queued{Peer: l.Peer(), Session: l.session, Next: m.Next})
		l.mergers.find(v.Tag()).do((*detour.Merger).StreamQueued)
	case wire.DataPassed:
		l.onPassedQueued(v, m.Next)
	case wire.DataCopy:
		l.expected.note(v.Tag(), l.links.cfg.Clock())
	}
}

// onPassedQueued makes the target of a detour wait on for the records from next on.
func (l *Link) onPassedQueued(v Volume, next record.Seq) {
	for _, s := range v.InSync() {
		if master := l.links.To(s.ID); master != nil {
			master.mergers.find(v.Tag()).do(func(g *detour.Merger, now time.Duration) { g.Queued(now, next) })
		}
	}
}

// prolongDetours acts as if the peer had sent every notice about the volume's detours, because they may lie behind bytes in
// the network. It takes no merger's turn, for which the link's heartbeat must not wait.
func (l *Link) prolongDetours(v Volume) {
	for _, s := range v.InSync() {
		if master := l.links.To(s.ID); master != nil {
			if g := master.mergers.find(v.Tag()); g != nil {
				g.lateAt.Store(int64(l.links.cfg.Clock()))
			}
		}
	}
}

// postDetours tells each volume whose next records are on a detour that they are queued. The merger bounds that wait.
func (l *Link) postDetours() {
	for _, g := range l.mergers.list() {
		if next := record.Seq(g.awaited.Load()); next != 0 {
			g.v.Post(replica.Queued{Peer: l.Peer(), Session: l.session, Next: next})
		}
	}
}

// Expects reports whether the peer has lately said that answers for the volume's resync or repair wait for the link.
func (l *Link) Expects(tag uint64) bool {
	l.expected.mu.Lock()
	defer l.expected.mu.Unlock()
	at, ok := l.expected.at[tag]
	return ok && l.links.cfg.Clock().Sub(at) < l.links.cfg.Timeout
}

// IsCopying reports whether messages from SendCopy wait for the link, at either end.
func (l *Link) IsCopying() bool {
	l.out.mu.Lock()
	busy := l.out.isBusyLocked(flowKey{0, copyFlow})
	l.out.mu.Unlock()
	return busy || l.Expects(0)
}

// expected holds, by the tag of a local volume or 0, when the peer last announced answers for it.
type expected struct {
	mu sync.Mutex
	at map[uint64]replica.Time
}

func (e *expected) note(tag uint64, now replica.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.at == nil {
		e.at = map[uint64]replica.Time{}
	}
	e.at[tag] = now
}

func (e *expected) forget(tag uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.at, tag)
}

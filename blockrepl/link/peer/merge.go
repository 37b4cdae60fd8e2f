package peer

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
)

// Comes from: the readers of a slave's links. Does: passes records on to other slaves, and merges those that other slaves
// have passed on into the master's stream. Goes to: Volume.Receive, as Appends from the master's link.

// receive hands a volume's message to the volume, unless it belongs to a detour.
func (l *Link) receive(v Volume, msg wire.Message) {
	switch m := msg.(type) {
	case *wire.Append:
		l.onAppend(v, m)
	case *wire.Packed:
		if a, err := m.Unpack(); err != nil {
			l.Close(err.Error())
		} else {
			l.receive(v, a)
		}
	case *wire.PassOn:
		l.passOn(v, m)
		l.onAppend(v, &m.Append)
	case *wire.Detour:
		l.mergers.of(l, v).do(func(g *detour.Merger, now time.Duration) { g.Announced(now, m) })
	case *wire.Passed:
		if master := l.links.To(m.Epoch.Server); master != nil && isInSync(v, l.Peer()) {
			master.mergers.of(master, v).do(func(g *detour.Merger, now time.Duration) { g.Passed(now, l.Peer(), m) })
		}
	case *wire.Queued:
		l.onQueued(v, m)
	case *wire.Missed:
		l.onMissed(v, m)
	default:
		v.Receive(l, msg)
	}
}

func (l *Link) onAppend(v Volume, a *wire.Append) {
	if g := l.mergers.find(v.Tag()); g != nil && g.v == v && len(a.Records) > 0 {
		g.do(func(g *detour.Merger, _ time.Duration) { g.Direct(a) })
		return
	}
	v.Receive(l, a)
}

// passOn queues the records of m for its targets. It runs before the volume gets them, and so before they can be retired.
func (l *Link) passOn(v Volume, m *wire.PassOn) {
	if len(m.Records) == 0 || m.Epoch.Server != l.Peer() {
		return
	}
	for _, id := range m.To {
		var q detour.Queue
		target := l.links.To(id)
		if isInSync(v, id) {
			q = target.Queue()
		}
		if passed, missed := detour.Pass(m, id, q); passed != nil {
			target.Send(v.Tag(), passed)
		} else {
			l.Send(v.Tag(), missed)
		}
	}
}

// Queue describes the link for a relay. l may be nil.
func (l *Link) Queue() detour.Queue {
	if l == nil {
		return detour.Queue{}
	}
	unsent, rate := l.gauge.backlog()
	held, _ := l.window.Backlog()
	return detour.Queue{Up: true, Unsent: unsent + held + l.out.queuedBytes(), Rate: rate}
}

// mergers holds a merger for each volume whose master, at the other end of the link, has used a detour.
type mergers struct {
	mu     sync.Mutex // never held while blocking, so a volume's loop may take it
	byTag  map[uint64]*merger
	closed bool
}

// merger runs the detour.Merger of one volume, for the readers of several links and for a timer.
type merger struct {
	master  *Link
	v       Volume
	awaited atomic.Uint64 // detour.Merger.Awaited
	lateAt  atomic.Int64  // when prolongDetours was last called; 0: expire has seen that

	turn    chan struct{} // capacity 1; guards the fields below, and is held during Volume.Receive, which keeps the order
	state   detour.Merger
	timer   *time.Timer
	timerAt time.Duration // when timer fires; 0: it does not run
	closed  bool
}

func (ms *mergers) find(tag uint64) *merger {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	return ms.byTag[tag]
}

func (ms *mergers) list() []*merger {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	return slices.Collect(maps.Values(ms.byTag))
}

// of returns the merger of v, or nil if the link has ended.
func (ms *mergers) of(master *Link, v Volume) *merger {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if ms.closed {
		return nil
	}
	g := ms.byTag[v.Tag()]
	if g == nil || g.v != v {
		g = &merger{master: master, v: v, turn: make(chan struct{}, 1), state: detour.Merger{PatienceMax: detour.PatienceFor(master.links.cfg.Timeout)}}
		if ms.byTag == nil {
			ms.byTag = map[uint64]*merger{}
		}
		ms.byTag[v.Tag()] = g
	}
	return g
}

// forget drops the merger of a stopped volume. Its timer ends by itself, once all that it holds has expired.
func (ms *mergers) forget(v Volume) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if g := ms.byTag[v.Tag()]; g != nil && g.v == v {
		delete(ms.byTag, v.Tag())
	}
}

// close ends all mergers, so that no volume receives anything after LinkDown.
func (ms *mergers) close() {
	ms.mu.Lock()
	all := ms.byTag
	ms.byTag = nil
	ms.closed = true
	ms.mu.Unlock()
	for _, g := range all {
		g.turn <- struct{}{}
		g.closed = true
		if g.timer != nil {
			g.timer.Stop()
		}
		<-g.turn
	}
}

// do calls f, and then hands the volume all frames that are complete. It does nothing if g is nil or closed.
func (g *merger) do(f func(g *detour.Merger, now time.Duration)) {
	if g == nil {
		return
	}
	g.turn <- struct{}{}
	defer func() { <-g.turn }()
	if g.closed {
		return
	}
	now := time.Duration(g.master.links.cfg.Clock())
	f(&g.state, now)
	for a := g.state.Next(); a != nil; a = g.state.Next() {
		g.v.Receive(g.master, a)
	}
	g.awaited.Store(uint64(g.state.Awaited()))
	if at, ok := g.state.Deadline(); ok && (g.timerAt == 0 || at < g.timerAt) {
		if g.timer != nil {
			g.timer.Stop()
		}
		g.timerAt = at
		g.timer = time.AfterFunc(at-now, func() { g.do(g.expire) })
	}
}

func (g *merger) expire(state *detour.Merger, now time.Duration) {
	g.timerAt = 0
	if at := time.Duration(g.lateAt.Swap(0)); at != 0 {
		state.Queued(at, 0)
		state.StreamQueued(at)
	}
	if m := state.Expire(now, g.master.links.cfg.Self); m != nil {
		g.master.Send(g.v.Tag(), m)
	}
}

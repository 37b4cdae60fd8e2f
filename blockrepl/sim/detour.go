package sim

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: stream.go and net.go, in schedules with Options.Detours. Does: drives package detour as package peer does.
// Goes to: the network, and the state machines as Appends.

// uplink is a server's own way into the network, which all its links share.
type uplink struct {
	rate      int64 // bytes of records a second; 0: any, and the schedule has no detours
	busyUntil int64
}

// drawDetours gives each server an uplink of its own speed.
func (s *Sim) drawDetours(opt Options) {
	if !opt.Detours {
		return
	}
	for _, n := range s.nodes {
		n.uplink.rate = pick[int64](s.dice.detour, 1<<20, 4<<20, 64<<20)
	}
}

// carry returns how long it takes until msg has left.
func (u *uplink) carry(now int64, msg wire.Message) int64 {
	var bytes int64
	for _, rec := range streamed(msg) {
		bytes += int64(len(rec.Raw))
	}
	u.busyUntil = max(u.busyUntil, now) + int64(detour.Takes(bytes, u.rate))
	return u.busyUntil - now
}

// streamed returns the records of the master's stream that msg carries.
func streamed(msg wire.Message) []*record.Record {
	switch m := msg.(type) {
	case *wire.Append:
		return m.Records
	case *wire.PassOn:
		return m.Records
	case *wire.Passed:
		return m.Records
	}
	return nil
}

// route returns the message that n sends to node to in place of a, and the last record that it stands for. The links
// mostly seem busy, whatever they carry, because the model's clients write little.
func (n *node) route(to int8, a *wire.Append, end record.Seq) (wire.Message, record.Seq) {
	if n.uplink.rate == 0 || a.Epoch.Server != n.id {
		return a, a.Records[len(a.Records)-1].Seq
	}
	var links []detour.Link
	for _, s := range n.rep.Roster().InSync {
		if n.s.linkOf[n.i][index(s.ID)] != nil {
			links = append(links, detour.Link{Peer: s.ID, Wait: time.Duration(exp(n.s.dice.detour, 5*time.Millisecond)), Rate: n.uplink.rate})
		}
	}
	if n.router == nil {
		n.router = &detour.Router{PatienceMax: detour.PatienceFor(n.timeout), Relays: new(detour.Relays)}
	}
	return n.router.Route(time.Duration(n.s.now), detour.Frame{To: serverIDs[to], Append: a, End: end}, links)
}

// takesDetour handles a frame that has arrived at n over l, if it belongs to a detour or may have to wait for one.
func (n *node) takesDetour(l *link, msg wire.Message) bool {
	if n.uplink.rate == 0 {
		return false
	}
	now := time.Duration(n.s.now)
	from := serverIDs[l.ends[1-l.end(n.i)]]
	switch m := msg.(type) {
	case *wire.Append:
		if len(m.Records) == 0 {
			return false
		}
		n.merge(l, func(g *detour.Merger) { g.Direct(m) })
	case *wire.PassOn:
		n.passOn(l, m)
		n.merge(l, func(g *detour.Merger) { g.Direct(&m.Append) })
	case *wire.Detour:
		n.merge(l, func(g *detour.Merger) { g.Announced(now, m) })
	case *wire.Passed:
		if master := n.s.linkOf[n.i][index(m.Epoch.Server)]; master != nil {
			n.merge(master, func(g *detour.Merger) { g.Passed(now, from, m) })
		}
	case *wire.Missed:
		if c := &n.cursors[index(m.To)]; n.router != nil && n.router.Missed(now, from, m) && c.next != 0 && c.epoch == m.Epoch {
			c.next = min(c.next, m.First)
			n.armPump(index(m.To))
		}
	default:
		return false
	}
	return true
}

func (n *node) passOn(master *link, m *wire.PassOn) {
	for _, id := range m.To {
		target := n.s.linkOf[n.i][index(id)]
		unsent := max(0, n.uplink.busyUntil-n.s.now) * n.uplink.rate / int64(time.Second)
		passed, missed := detour.Pass(m, id, detour.Queue{Up: target != nil, Unsent: unsent, Rate: n.uplink.rate})
		if passed == nil {
			n.s.coverage.note(ntDeclined)
			n.s.send(n, master.session, missed)
			continue
		}
		n.s.coverage.note(ntPassed)
		n.s.send(n, target.session, passed)
	}
}

// merge calls f with the merger of n's link to a master, and posts the frames that are then complete.
func (n *node) merge(l *link, f func(*detour.Merger)) {
	k := l.end(n.i)
	g := &l.mergers[k]
	g.PatienceMax = detour.PatienceFor(n.timeout)
	before, _ := g.Deadline()
	f(g)
	for a := g.Next(); a != nil; a = g.Next() {
		n.post(replica.Received{Peer: serverIDs[l.ends[1-k]], Session: l.session, Msg: a})
	}
	if at, ok := g.Deadline(); ok && (at != before || int64(at) <= n.s.now) {
		n.after(int64(at)-n.s.now, event{what: evMerge, a: l.session})
	}
}

func (n *node) expireDetours(l *link) {
	switch {
	case l.closed[l.end(n.i)]:
	case n.paused:
		n.after(n.wakes(), event{what: evMerge, a: l.session})
	default:
		n.merge(l, func(g *detour.Merger) {
			if m := g.Expire(time.Duration(n.s.now), n.id); m != nil {
				n.s.coverage.note(ntMissed)
				n.s.send(n, l.session, m)
			}
		})
	}
}

// asksInVain reports whether end k would request records that are on their way through a relay. It stands for the
// notices that package peer posts meanwhile.
func (l *link) asksInVain(k int, msg wire.Message) bool {
	q, ok := msg.(*wire.Request)
	awaited := l.mergers[k].Awaited()
	return ok && awaited != 0 && q.From >= awaited
}

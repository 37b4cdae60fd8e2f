package sim

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: faults.go. Does: makes one link flap for a long time, or stall on records like a path that
// drops large packets. Checks how long and how often writes block on a server that is out of sync or just
// readmitted. Goes to: net.go.

// disturbLink makes the link between n and a random other server flap (fFlap) or stall on records (fChoke) for a long time.
func (s *Sim) disturbLink(f fault, n *node) {
	r := s.dice.fault
	m := s.nodes[r.IntN(len(s.nodes))]
	if m == n {
		return
	}
	s.hit(f, n)
	end := s.now + int64(10*peerTimeout) + r.Int64N(int64(20*peerTimeout))
	ev := event{what: evUndo, n: n.i, p: m.i, a: uint64(f), b: uint64(end)}
	if f == fChoke {
		s.logf(n.i, "no record reaches %v", m.id)
		s.choked[n.i][m.i] = true
		s.at(end-s.now, ev)
		return
	}
	s.logf(n.i, "its link to %v comes and goes", m.id)
	s.settle(&ev)
}

// settle ends a link fault, or toggles a flapping link.
func (s *Sim) settle(ev *event) {
	if s.calm {
		return // the end of the faults has repaired the link already
	}
	n := ev.n
	m := ev.p
	if fault(ev.a) == fChoke {
		s.choked[n][m] = false
		return
	}
	on := !s.blocked[n][m] && s.now < int64(ev.b)
	s.block(n, m, on)
	s.block(m, n, on)
	if s.now < int64(ev.b) {
		next := *ev
		s.at(int64(peerTimeout)+s.dice.fault.Int64N(int64(peerTimeout)), next)
	}
}

// stops tracks how long a master's writes have stalled, and how often the master has excluded each server.
type stops struct {
	epoch  uint64 // the counter of the epoch in which the server is the master
	commit record.Seq
	since  int64           // when writes began to block although all in-sync servers have them; 0: none blocks
	lefts  [nodesMax]int   // automatic exclusions per server
	leftAt [nodesMax]int64 // when each server was last excluded
}

// checkStalls checks that master n blocks no write for long on a server that is out of sync. Writes may wait for such a
// server only after it has shown that it keeps up (probation).
func (s *Sim) checkStalls(n *node, v *replica.Status) {
	a := &n.stopped
	if !v.Serving || v.Committed == v.Last || !s.lacksNothing(n, v) {
		a.since = 0
		return
	}
	if a.since == 0 || a.commit != v.Committed {
		a.since = s.now
		a.commit = v.Committed
	}
	if d := time.Duration(s.now - a.since); d > n.timeout*5/4+10*s.prof.latency {
		s.fail("a server out of sync blocks no write", "%v has number %d durable on all that are in sync, and has not committed it for %v", n.id, v.Committed+1, d)
	}
}

// lacksNothing reports whether master n could commit its next record, because every in-sync server has acknowledged
// that record and the in-sync set is not changing.
func (s *Sim) lacksNothing(n *node, v *replica.Status) bool {
	stored := &n.journal.durable.hard.State // an in-sync set is in force once the master has stored it durably
	if v.Changing || stored.Epoch != v.Config.Epoch || stored.Number != v.Config.Number || v.Durable <= v.Committed || n.slowTo > s.now || n.hungTo > s.now {
		return false
	}
	return !slices.ContainsFunc(v.Peers, func(p replica.PeerStatus) bool { return p.InSync && p.Durable <= v.Committed })
}

// checkGracefulStop checks that a gracefully stopping slave has durably stored either its exclusion from the in-sync set, or a
// vow: the promise that it will not be promoted before it rejoins. Under the majority policy it is enough that its
// peers know.
func (s *Sim) checkGracefulStop(n *node) {
	for _, m := range s.nodes {
		m.stopped.lefts[n.i] = 0 // a graceful stop resets the count of n's exclusions
	}
	v := n.rep.Status(n.now())
	h := &n.journal.durable.hard
	follows := v.State == health.Healthy || v.State == health.Degraded || v.State == health.CatchingUp
	if v.Role != wire.RoleSlave || !follows || v.Config.OnDegraded == roster.Majority || h.State.OnDegraded == roster.Majority {
		return
	}
	if inState(&h.State, n.id) && n.rep.Vow().IsZero() {
		s.fail("a stopping server has left or vowed", "%v stops, in sync by its own disk (state %d of %v), without a vow", n.id, h.State.Number, h.State.Epoch)
	}
}

// checkReadmission checks that a flapping server is readmitted later each time: after its third exclusion it stays out
// for at least four times peer_timeout.
func (s *Sim) checkReadmission(n *node, old, st *wire.State) {
	a := &n.stopped
	if a.epoch != st.Epoch.Counter {
		*a = stops{epoch: st.Epoch.Counter}
	}
	for i := range old.InSync {
		id := old.InSync[i].ID
		if k := index(id); !inState(st, id) && !s.nodes[k].tidy {
			a.lefts[k]++
			if a.lefts[k] > 3 && s.now-a.leftAt[k] < int64(3*n.timeout) {
				s.fail("a flapping server is readmitted later", "%v leaves out %v for the %dth time, %v after the last", n.id, id, a.lefts[k], time.Duration(s.now-a.leftAt[k]))
			}
			a.leftAt[k] = s.now
		}
	}
}

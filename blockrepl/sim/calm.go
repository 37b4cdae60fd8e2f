package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The calm is the last phase of a simulated run (a schedule). Faults stop, and the operator follows the advice in the
// servers' status until every server is healthy or the liveness deadline passes.

// act is the simulated operator's periodic step after the faults have stopped. It restarts failed servers, and follows
// a server's advice once the advice has stayed the same for a few checks.
func (o *operator) act(s *Sim) {
	s.at(int64(operatorLook), event{what: evOperator})
	for _, n := range s.nodes { // Restart failed servers first, so that a repair is tried before any exclusion.
		if n.up && n.rep.Status(n.now()).State == health.FailedHere {
			n.failed++
			if n.needsRecord() && n.failed > 2 && o.promoteInstead(s, n) {
				return // Another server is promoted, because a restart cannot bring back the record that n needs.
			}
			if s.prof.policy == roster.Majority && n.failed > 4 && s.hopeless(n) {
				// The server took over automatically, and only then found that a record is damaged. Its status advises
				// --accept-loss, but the model repairs the record instead, as if from a backup of the disk.
				s.logf(n.i, "its records are found on a copy of the disk")
				n.journal.rot = nil
			}
			if n.failed > 2 && n.failed%2 == 0 {
				continue // skip this restart, so that the other servers get attention too
			}
			s.crash(n, false)
			s.at(0, event{what: evStart, n: n.i})
			return
		}
	}
	if o.restore(s) {
		return
	}
	for i := range s.nodes { // Check the servers' status round robin.
		n := s.nodes[(o.turn+i)%len(s.nodes)]
		if !n.up {
			continue
		}
		v := n.rep.Status(n.now())
		d := &o.advised[n.i]
		if o.takeBack(s, n, &v) {
			return
		}
		if _, next := explain.Status(&v, nil); next == "" || Serves(&v) || next != d.next {
			*d = advised{next: next}
			continue
		}
		d.looks++
		if d.looks < 3 {
			continue
		}
		*d = advised{}
		o.turn = int(n.i) + 1
		o.obey(s, n, &v)
		return // follow only one piece of advice per step
	}
}

// takeBack follows the advice to readmit an excluded server at once, without the probation in which it must show that
// it keeps up. It reports whether it did. It does so at random, but always if the operator excluded the server as slow,
// because with the model's short timeouts such a server may never pass.
func (o *operator) takeBack(s *Sim, n *node, v *replica.Status) bool {
	if !Advises(v.Next, health.DoTakeBack) {
		return false
	}
	forgotten := slices.ContainsFunc(v.Reasons, func(r health.Reason) bool { return r.Why == health.WhyForgotten })
	if !forgotten && s.dice.oper.IntN(4) > 0 {
		return false
	}
	o.next++
	server := Commands(v.Next)[0].Servers[0]
	s.coverage.note(ntUndone)
	n.stopped.lefts[index(server)] = 0
	s.logf(n.i, "forget %v --undo", server)
	n.post(replica.Forget{ID: o.next, Server: server, Undo: true})
	return true
}

// obey makes the operator follow the advice in v, the status of server n: it repairs a server, or issues the first
// advised command.
func (o *operator) obey(s *Sim, n *node, v *replica.Status) {
	why, next := explain.Status(v, nil)
	s.logf(n.i, "status: %v, %s; next: %s", v.State, why, next)
	o.next++
	list := Commands(v.Next)
	stop := Advises(v.Next, health.DoStop)
	if stop && o.promoteInstead(s, n) {
		return
	}
	m := s.ailing(v)
	if m != nil {
		m.ailed++
	}
	if m != nil && (len(list) == 0 || m.ailed%3 == 0 || stop || s.dice.oper.IntN(2) == 0) {
		s.coverage.note(ntRepaired)
		s.logf(m.i, "is repaired")
		s.crash(m, false)
		s.at(0, event{what: evStart, n: m.i})
		return
	}
	if len(list) == 0 || s.deciding() {
		return
	}
	if s.prof.policy == roster.Majority {
		s.coverage.note(ntAided)
		if !s.prof.careless && s.unharmed() {
			s.fail("a majority needs no operator", "%v: %s; next: %s", n.id, why, next)
			return
		}
	}
	a := &list[0]
	if s.prof.careless && (a.Do == health.DoPromote || a.Do == health.DoResolve) {
		o.reconcile(s, n, a.Do)
		return
	}
	switch a.Do {
	case health.DoPromote:
		if o.promote != 0 {
			return
		}
		o.tried[n.i]++
		n = s.where(n, a, o.tried[n.i])
		if n == nil {
			return
		}
		o.promote = o.next
		o.node = n
		// If all servers that knew n to be in sync have lost their data, only --accept-loss remains, although
		// the oracle knows that nothing is lost.
		o.tried[n.i]++
		dead := s.noMaster() && !s.deciding()
		n.post(replica.Promote{ID: o.next, OldMasterDead: dead && s.complete(n), AcceptLoss: dead && s.complete(n) && !s.hasBetterCandidate(n) && o.tried[n.i] > 2})
	case health.DoForget:
		if at := s.where(n, a, 0); at != nil {
			o.asked = replica.Forget{ID: o.next, Server: a.Servers[0]}
			at.post(o.asked)
		}
	case health.DoResolve:
		s.fail("no split brain by the rules", "%v: %s", n.id, why)
	}
}

// retryForced repeats an advised exclusion (forget) with Force if it was refused for lack of that flag, unless another
// server leads. That is safe after the faults have stopped, because the operator then sees all servers, and only the
// operator promotes.
func (o *operator) retryForced(s *Sim, n *node, r *replica.Result) {
	if !s.calm || o.asked.ID != r.ID || !errors.Is(r.Err, replica.ErrNeedsFlag) || s.deciding() || s.leads(n) {
		return
	}
	o.next++
	o.asked.ID = o.next
	o.asked.Force = true
	n.post(o.asked)
}

// where returns the server on which to follow n's advice a, or nil if none is up. If the advice allows several servers,
// turn rotates the choice among them.
func (s *Sim) where(n *node, a *health.Advice, turn int) *node {
	if a.Highest {
		last := record.Seq(0)
		for _, m := range s.nodes {
			if !m.up || m.broken() || m.witness() {
				continue
			}
			if v := m.rep.Status(m.now()); v.Last > last {
				n = m
				last = v.Last
			}
		}
		return n
	}
	if len(a.At) == 0 {
		return n
	}
	for i := range a.At {
		if m := s.nodes[index(a.At[(turn+i)%len(a.At)])]; m.up {
			return m
		}
	}
	return nil
}

// ailing returns the server that v advises repairing, or nil.
func (s *Sim) ailing(v *replica.Status) *node {
	for _, a := range v.Next {
		id := v.Self
		switch a.Do {
		case health.DoStop:
		case health.DoRepairDisk, health.DoRestart:
			id = a.Servers[0]
		default:
			continue
		}
		if m := s.nodes[index(id)]; m.up {
			return m
		}
	}
	return nil
}

// promoteInstead stops n, keeps it down, and promotes another server that holds every committed record. It reports whether it
// did.
func (o *operator) promoteInstead(s *Sim, n *node) bool {
	if o.promote != 0 {
		return false
	}
	for _, m := range s.nodes {
		if m == n || !m.up || m.broken() || !s.complete(m) || m.needsRecord() || s.hasBetterCandidate(m) || !s.member(m) && s.takesOver(n) {
			continue
		}
		s.crash(n, false)
		o.next++
		n.held = true
		n.failed = 0
		o.promote = o.next
		o.node = m
		o.dead = n
		if s.prof.careless {
			o.markCareless(o.barring(s, m, "calm"))
		}
		s.logf(m.i, "promote instead of %v", n.id)
		m.post(replica.Promote{ID: o.next, OldMasterDead: !s.deciding(), AcceptLoss: !s.member(m)})
		return true
	}
	return false
}

// takesOver reports whether an in-sync server will take over once n stops. Promoting an out-of-sync one then
// would create two masters.
func (s *Sim) takesOver(n *node) bool {
	return s.prof.policy == roster.Majority && slices.ContainsFunc(s.nodes, func(m *node) bool {
		return m != n && m.up && inState(&m.journal.durable.hard.State, m.id)
	})
}

// deciding reports whether the servers may still recover by a majority vote, because the faults stopped only recently.
// The operator forces nothing during that time.
func (s *Sim) deciding() bool {
	return s.prof.policy == roster.Majority && s.now < s.calmAt+int64(decidingMost)
}

// unharmed reports whether this schedule has no fault that could leave a majority without a complete copy or
// require a disk repair.
func (s *Sim) unharmed() bool {
	for _, f := range []fault{fReplace, fRot, fHungDisk, fSickDisk, fStop, fSet, fTwo} {
		if s.prof.weight[f] > 0 {
			return false
		}
	}
	return s.prof.sick == 0 && s.prof.swap == 0 && s.prof.differ == 0 && !s.prof.init
}

// noMaster reports whether the master that the newest roster names is down or no longer leads.
func (s *Sim) noMaster() bool {
	st, _ := s.newest()
	m := s.nodes[index(st.Master())]
	return !m.up || m.rep.Status(m.now()).Role != wire.RoleMaster
}

// leads reports whether a server other than n acts as master, even with a hung disk.
func (s *Sim) leads(n *node) bool {
	return slices.ContainsFunc(s.nodes, func(m *node) bool { return m != n && m.up && m.rep.Status(m.now()).Role == wire.RoleMaster })
}

// hasBetterCandidate reports whether another server is a better choice for promotion than n: n is not in sync, and the other is in
// sync and holds every committed record.
func (s *Sim) hasBetterCandidate(n *node) bool {
	return !s.member(n) && slices.ContainsFunc(s.nodes, func(m *node) bool { return m != n && s.member(m) && s.complete(m) && !m.needsRecord() })
}

// complete reports whether n holds everything that was committed.
func (s *Sim) complete(n *node) bool {
	last := s.truth.last()
	if n.imageMismatch() != "" {
		return false
	}
	if n.journal.durable.hard.Resync != nil || last == 0 {
		return last == 0
	}
	if d := &n.journal.durable; d.hard.Checkpoint >= last && last < d.first && last <= d.last.Seq {
		return true // the last committed record is in n's image, and was trimmed from its journal
	}
	rec := n.journal.durable.get(last)
	top := s.truth.top()
	return rec != nil && top.holds(last, rec.Sum) || n.journal.durable.last == top.end()
}

// healthy reports whether every server is healthy and has applied everything.
func (s *Sim) healthy() bool {
	l := s.truth.shown(s.nodes[0])
	for _, n := range s.nodes {
		if n.witness() && n.up {
			continue
		}
		if !n.up || n.app.applied != l.last() || s.truth.shown(n) != l || n.app.busy || len(n.in.events) > 0 {
			return false
		}
	}
	if slices.ContainsFunc(s.clients, func(c *client) bool { return len(c.pending) > 0 }) {
		return false
	}
	for _, n := range s.nodes {
		v := n.rep.Status(n.now())
		if v.State != health.Healthy || v.Last != l.last() && !n.witness() {
			return false
		}
	}
	return true
}

// done reports whether the simulated run is over, because the faults have stopped and all servers are healthy. It fails
// the run if they are not healthy by the liveness deadline.
func (s *Sim) done() bool {
	if !s.calm || s.now < s.calmAt+int64(s.prof.wind) {
		return false
	}
	// Check the health every 64 events, and at once for a lone quiescent server, because that causes no further events.
	if (s.events%64 == 0 || len(s.nodes) == 1 && s.nodes[0].up && s.nodes[0].rep.Quiescent()) && s.healthy() {
		if s.wellAt == 0 {
			s.wellAt = s.now
		}
		// Give the queues time to drain, because frames for requests that clients abandoned may still be in flight.
		return s.now > s.wellAt+int64(drainMost) || !slices.ContainsFunc(s.nodes, func(n *node) bool { return s.left(n) != "" })
	}
	if s.now > s.calmAt+int64(s.calmMost()) {
		for _, n := range s.nodes {
			if !n.up {
				s.logf(n.i, "is down")
				continue
			}
			v := n.rep.Status(n.now())
			why, next := explain.Status(&v, nil)
			s.logf(n.i, "%v: %s; next: %s", v.State, why, next)
			s.logf(n.i, "role %v, epoch %v, state %v", v.Role, v.Epoch, v.Config)
			s.logf(n.i, "last %v, committed %v, applied %v, durable %v", v.Last, v.Committed, v.Applied, v.Durable)
			for _, p := range v.Peers {
				s.logf(n.i, "  peer %v is %v, %s", p.Server, p.State, p.Reason)
			}
		}
		for _, c := range s.clients {
			s.logf(-1, "client %d: %d pending, connected %v", c.i, len(c.pending), c.conn != nil)
			for _, q := range c.pending {
				s.logf(-1, "  request %d: %v, in %d copies, sent first at %v", q.id, q.kind, q.copies, time.Duration(q.inv))
			}
		}
		s.fail("liveness", "not healthy %v after the last fault", s.calmMost())
	}
	return false
}

// calmMost returns how long after the last fault every server must be healthy in this run.
func (s *Sim) calmMost() time.Duration {
	if s.prof.careless {
		return carelessMax
	}
	most := calmMax + time.Duration(max(0, len(s.nodes)-2))*calmForServer
	if s.prof.policy == roster.Majority {
		most += decidingMost
	}
	if s.prof.weight[fHungDisk] > 0 {
		most += calmForServer // an idle server's hung disk shows only when it joins
	}
	return most
}

// final checks each server at the end of a run: its image and journal must match the committed records, and its queues
// must be empty.
func (s *Sim) final() {
	for _, n := range s.nodes {
		if n.witness() {
			continue
		}
		n.image.evict(n, true)
		s.whole(n, "at the end")
		if n.rep.Status(n.now()).Counters["records_refused"] > 0 {
			s.coverage.note(ntStarved)
		}
		if what := s.left(n); what != "" {
			s.fail("memory is bounded", "nothing is under way, and %v holds %s", n.id, what)
		}
		for q := n.journal.os.first; q <= n.journal.os.last.Seq; q++ {
			if !s.truth.shown(n).holds(q, n.journal.os.get(q).Sum) {
				s.fail("one order", "%v holds another record %d at the end", n.id, q)
				return
			}
		}
	}
}

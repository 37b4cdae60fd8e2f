package sim

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/promotion"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A careless operator passes assertion flags without checking, promotes servers despite warnings, and
// resolves a split brain on any side. That loses writes, but must lose no more than announced: only records
// that the forced master lacks; of those that responding peers hold, only the range in the report; and
// nothing on the kept side of a split brain.

// careless issues the careless operator's command that fault f stands for, on n or on a server that lacks committed
// records.
func (o *operator) careless(s *Sim, f fault, n *node) {
	if f == fWildLoss || f == fWildDead {
		o.another(s)
		if o.leave(s, f, n) {
			return
		}
		n = s.behind(n)
	}
	switch f {
	case fWildLoss:
		s.hit(f, n)
		o.markCareless(o.barring(s, n, "accept-loss"))
		o.acceptLoss(s, n)
	case fWildDead:
		o.promoteUnchecked(s, n)
	case fWildForget:
		o.forget(s, n, true)
	case fResolve:
		s.hit(f, n)
		o.keep(s, n, false)
	}
}

// acceptLoss issues promote --accept-loss.
func (o *operator) acceptLoss(s *Sim, n *node) {
	s.logf(n.i, "promote --accept-loss")
	n.post(replica.Promote{ID: o.next, AcceptLoss: true, OldMasterDead: s.dice.oper.IntN(2) == 0})
}

// promoteUnchecked issues promote --old-master-dead without checking.
func (o *operator) promoteUnchecked(s *Sim, n *node) {
	s.hit(fWildDead, n)
	o.markCareless(o.barring(s, n, "old-master-dead"))
	s.logf(n.i, "promote --old-master-dead, without a look")
	n.post(replica.Promote{ID: o.next, OldMasterDead: true})
}

// leave sometimes prepares a promotion that loses data. It isolates n and excludes it, so that n misses commits, and
// schedules the careless promotion f of n. It reports whether it did.
func (o *operator) leave(s *Sim, f fault, n *node) bool {
	r := s.dice.oper
	st, _ := s.newest()
	if len(s.nodes) < 3 || st.Epoch.IsZero() || r.IntN(3) == 0 {
		return false
	}
	m := s.nodes[index(st.Master())]
	if m == n || !m.up || m.broken() {
		return false
	}
	s.inflict(fIsolate, n)
	s.logf(m.i, "forget %v, which is cut off", n.id)
	m.post(replica.Forget{ID: o.next, Server: n.id})
	s.at(int64(peerTimeout)+exp(r, peerTimeout), event{what: evLeft, n: n.i, run: n.run, a: uint64(f)})
	return true
}

// left promotes n, which was isolated and excluded in order to miss commits. f selects the flag: --old-master-dead or
// --accept-loss.
func (o *operator) left(s *Sim, f fault, n *node) {
	if s.calm || n.broken() {
		return
	}
	o.next++
	o.another(s)
	if f == fWildDead {
		o.promoteUnchecked(s, n)
		return
	}
	s.hit(fWildLoss, n)
	o.markCareless(o.barring(s, n, "accept-loss"))
	o.acceptLoss(s, n)
}

// behind picks the server for a careless promotion. It prefers one that lacks committed records, because promoting such
// a server loses data. Otherwise it returns n.
func (s *Sim) behind(n *node) *node {
	r := s.dice.oper
	from := r.IntN(len(s.nodes))
	for i := range s.nodes {
		m := s.nodes[(from+i)%len(s.nodes)]
		if m.up && !m.broken() && !s.complete(m) && r.IntN(3) > 0 {
			return m
		}
	}
	return n
}

// keep resolves a split brain in favour of n's side. If loss is set it passes --accept-loss, so that the command
// succeeds even if that side may have excluded n.
func (o *operator) keep(s *Sim, n *node, loss bool) {
	if n.rep.Status(n.now()).State == health.SplitBrain {
		s.coverage.note(ntSplit)
	}
	o.markCareless("resolve")
	if loss {
		o.markCareless("resolve with a loss")
	}
	n.out = !inState(&n.journal.os.hard.State, n.id)
	s.logf(n.i, "resolve --keep %v, accept loss %v", n.id, loss)
	n.post(replica.Resolve{ID: o.next, AcceptLoss: loss})
}

// another notes that a careless promotion begins without regard to other promotions. If one with --old-master-dead is
// in progress, the oracle excuses its losses, because that flag says nothing about a new master, whose commits may be
// lost.
func (o *operator) another(s *Sim) {
	o.rash = s.now + 6*int64(peerTimeout)
	if o.promote != 0 && o.dead != nil {
		o.wild[o.promote] = "two at once"
	}
}

// markCareless marks the next command as careless, with the reason why. The oracle then accepts the loss of committed records
// that the command causes.
func (o *operator) markCareless(why string) {
	o.wild[o.next] = why
}

// barring returns the reason to record for a careless promotion of n: "barred" if the operator was warned not to
// promote n, and why otherwise.
func (o *operator) barring(s *Sim, n *node, why string) string {
	if n.warned && !o.clear(s, n) {
		return "barred"
	}
	return why
}

// heedless decides at random whether a careless operator promotes n despite a warning not to. If so, it marks the
// command as careless.
func (o *operator) heedless(s *Sim, n *node) bool {
	if !s.prof.careless || s.dice.oper.IntN(2) == 0 {
		return false
	}
	o.markCareless("barred")
	return true
}

// answered handles the result of a promotion or a resolve. It notes the new epoch if the command was careless, and
// checks that no more was lost than the command announced.
func (o *operator) answered(s *Sim, n *node, r *replica.Result) {
	why := o.wild[r.ID]
	delete(o.wild, r.ID)
	rep := r.Report
	switch {
	case r.Err != nil && why == "resolve":
		s.coverage.note(ntRefused)
		return
	case r.Err != nil || rep == nil || rep.Epoch.IsZero() || rep.Already:
		return
	case why == "resolve with a loss":
		s.truth.wild[rep.Epoch] = why
		return
	case why == "resolve":
		s.coverage.note(ntResolved)
		s.truth.wild[rep.Epoch] = why
		// Skip the check if n believes that it is in sync but may have been excluded, as its master warned.
		if n.out || !n.warned && s.prof.suspends() {
			s.checkKeptSide(n)
		}
		return
	case why == "barred" || why != "" && rep.Needs != "": // A flag that the promotion did not need excuses no loss.
		s.truth.wild[rep.Epoch] = why
	}
	s.announced(n, rep, why)
}

// inherits marks n's new epoch e as careless if e builds on the roster of an epoch that a careless command began and
// that committed nothing. The oracle then excuses the losses of e too.
func (s *Sim) inherits(n *node, e record.Epoch) {
	t := &s.truth
	for _, m := range s.nodes {
		h := &m.journal.os.hard
		base := h.State.Epoch
		// If n holds the first record of the careless epoch, e needs no mark, because givenUp finds that record. The
		// check compares numbers, because an epoch list may also name an epoch whose record never arrived.
		begun := slices.ContainsFunc(n.journal.os.hard.Epochs, func(b wire.EpochStart) bool {
			return b.Epoch == base && b.First.Seq <= n.journal.os.last.Seq
		})
		if h.Promised == e && base.Less(e) && t.wild[base] != "" && t.wild[e] == "" && !begun {
			t.wild[e] = t.wild[base]
		}
	}
}

// before returns n's epoch list without the epoch it has just begun.
func (n *node) before() []wire.EpochStart {
	h := n.journal.os.hard.Epochs
	return h[:max(0, len(h)-1)]
}

// checkKeptSide checks that n, in whose favour a split brain was resolved, holds every record that its side has committed.
func (s *Sim) checkKeptSide(n *node) {
	h := n.before()
	for _, l := range s.truth.timelines {
		if len(h) > 0 && h[len(h)-1].Epoch == l.epoch && s.common(n, l) < l.last() {
			s.fail("resolve keeps its side whole", "%v resolves in favour of its side, which has committed %d; its journal agrees up to %d", n.id, l.last(), s.common(n, l))
		}
	}
}

// common returns the last sequence number at which n's journal agrees with timeline l.
func (s *Sim) common(n *node, l *timeline) record.Seq {
	for q := min(l.last(), n.rep.Status(n.now()).Last); q > 0; q-- {
		rec := n.find(q)
		if rec == nil { // The record was trimmed, so it was committed.
			return q
		}
		if l.holds(q, rec.Sum) {
			return q
		}
	}
	return 0
}

// announced checks that a promotion's report lists every lost record that a responding server holds.
func (s *Sim) announced(n *node, rep *promotion.Report, why string) {
	lost := false
	if why == "barred" {
		s.coverage.note(ntBarred)
		if rep.Needs == "" {
			return // the warning not to promote n has announced this loss
		}
	}
	var before, loss record.Epoch // n's previous epoch, and its last epoch that accepted a loss
	for _, h := range n.before() {
		before = h.Epoch
		if h.Loss {
			loss = h.Epoch
		}
	}
	for _, l := range s.truth.timelines {
		if l.epoch.Less(before) {
			continue // this timeline was abandoned, if at all, when n's previous epoch began
		}
		if rep.Needs == "" && l.epoch != before {
			continue // an election within one side of a split brain loses nothing on another
		}
		if l.epoch.Counter >= rep.Epoch.Counter {
			continue // This timeline began after n polled the servers, because otherwise n would have chosen a higher epoch.
		}
		for q := s.common(n, l) + 1; q <= l.last(); q++ {
			if l.recs[q-1].Epoch.Less(loss) {
				continue // An earlier accepted loss abandoned this record, although its timeline has continued since.
			}
			lost = true
			if rep.MissingFirst != 0 && rep.MissingFirst <= q && q <= rep.MissingLast {
				continue
			}
			for _, line := range rep.Servers[1:] {
				m := s.nodes[index(line.Server)]
				d := &m.journal.durable
				if !line.Answers || q > line.Last || d.hard.Following != line.Epoch {
					continue
				}
				if rec := d.get(q); rec != nil && l.holds(q, rec.Sum) {
					s.fail("what is lost was announced", "%v is promoted to %v without number %d, which %v answered to hold; announced as missing are %d..%d", n.id, rep.Epoch, q, m.id, rep.MissingFirst, rep.MissingLast)
					return
				}
			}
		}
	}
	switch {
	case !lost:
	case why == "accept-loss":
		s.coverage.note(ntLoss)
	case why == "old-master-dead":
		s.coverage.note(ntDeadLie)
	}
}

// reconcile follows the advice to promote or resolve after the faults have stopped, in a run with a careless operator.
// It adds the flags that force the command only after attempts without them have failed.
func (o *operator) reconcile(s *Sim, n *node, do health.Do) {
	switch do {
	case health.DoPromote:
		barred := n.warned && !o.clear(s, n)
		o.tried[n.i]++
		tried := o.tried[n.i]
		if barred && tried <= 3 {
			return
		}
		if barred || tried > 1 {
			o.markCareless(o.barring(s, n, "calm"))
		}
		s.logf(n.i, "promote, time %d", tried)
		n.post(replica.Promote{ID: o.next, OldMasterDead: tried > 1, AcceptLoss: tried > 2})
	case health.DoResolve:
		split := slices.Clone(s.nodes)
		split = slices.DeleteFunc(split, func(m *node) bool { return !m.up || m.rep.Status(m.now()).State != health.SplitBrain })
		m := pick(s.dice.oper, split...)
		o.kept[m.i]++
		o.keep(s, m, o.kept[m.i] > 2)
	}
}

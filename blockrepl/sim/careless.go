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

// careless issues the command of fault f on n.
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
		o.wildly(o.barring(s, n, "accept-loss"))
		o.acceptLoss(s, n)
	case fWildDead:
		o.lie(s, n)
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

// lie issues promote --old-master-dead without checking.
func (o *operator) lie(s *Sim, n *node) {
	s.hit(fWildDead, n)
	o.wildly(o.barring(s, n, "old-master-dead"))
	s.logf(n.i, "promote --old-master-dead, without a look")
	n.post(replica.Promote{ID: o.next, OldMasterDead: true})
}

// leave sometimes makes n miss commits: it is isolated and excluded, and fault f later promotes it anyway.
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

// left promotes the server that leave isolated.
func (o *operator) left(s *Sim, f fault, n *node) {
	if s.calm || n.broken() {
		return
	}
	o.next++
	o.another(s)
	if f == fWildDead {
		o.lie(s, n)
		return
	}
	s.hit(fWildLoss, n)
	o.wildly(o.barring(s, n, "accept-loss"))
	o.acceptLoss(s, n)
}

// behind prefers a server that lacks committed records, since promoting it loses data. Otherwise it returns
// n.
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

// keep resolves a split brain in favour of n's side. With loss it does so even if that side may have excluded
// n.
func (o *operator) keep(s *Sim, n *node, loss bool) {
	if n.rep.Status(n.now()).State == health.SplitBrain {
		s.coverage.note(ntSplit)
	}
	o.wildly("resolve")
	if loss {
		o.wildly("resolve with a loss")
	}
	n.out = !inState(&n.journal.os.hard.State, n.id)
	s.logf(n.i, "resolve --keep %v, accept loss %v", n.id, loss)
	n.post(replica.Resolve{ID: o.next, AcceptLoss: loss})
}

// another records that a promotion ignores others in progress. An assertion about the old master does not
// cover a new one, whose commits may be lost.
func (o *operator) another(s *Sim) {
	o.rash = s.now + 6*int64(peerTimeout)
	if o.promote != 0 && o.dead != nil {
		o.wild[o.promote] = "two at once"
	}
}

// wildly blames the operator for any loss caused by the next command.
func (o *operator) wildly(why string) {
	o.wild[o.next] = why
}

// barring returns "barred" if a warning names n, and why otherwise.
func (o *operator) barring(s *Sim, n *node, why string) string {
	if n.warned && !o.clear(s, n) {
		return "barred"
	}
	return why
}

// heedless reports whether the operator promotes n although a warning names it.
func (o *operator) heedless(s *Sim, n *node) bool {
	if !s.prof.careless || s.dice.oper.IntN(2) == 0 {
		return false
	}
	o.wildly("barred")
	return true
}

// answered judges the answer to a promotion or to resolve.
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
		// A server that believes itself in sync may have been excluded, as its master warned.
		if n.out || !n.warned && s.prof.suspends() {
			s.keeps(n)
		}
		return
	case why == "barred" || why != "" && rep.Needs != "": // a flag that is not needed asserts nothing
		s.truth.wild[rep.Epoch] = why
	}
	s.announced(n, rep, why)
}

// inherits extends the blame for a careless epoch that committed nothing to epoch e, if n builds e on its
// roster.
func (s *Sim) inherits(n *node, e record.Epoch) {
	t := &s.truth
	for _, m := range s.nodes {
		h := &m.journal.os.hard
		base := h.State.Epoch
		// If n holds that epoch's first record, givenUp finds it. An epoch list may also name an epoch whose
		// record never arrived.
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

// keeps checks that the side of a split brain that is kept is kept whole.
func (s *Sim) keeps(n *node) {
	h := n.before()
	for _, l := range s.truth.timelines {
		if len(h) > 0 && h[len(h)-1].Epoch == l.epoch && s.common(n, l) < l.last() {
			s.fail("resolve keeps its side whole", "%v resolves in favour of its side, which has committed %d; its journal agrees up to %d", n.id, l.last(), s.common(n, l))
		}
	}
}

// common returns the last number at which n's journal agrees with l.
func (s *Sim) common(n *node, l *timeline) record.Seq {
	for q := min(l.last(), n.rep.Status(n.now()).Last); q > 0; q-- {
		rec := n.find(q)
		if rec == nil { // trimmed, and therefore committed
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
			return // the warning announced this loss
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
			continue // given up when that began, if at all
		}
		if rep.Needs == "" && l.epoch != before {
			continue // an election within one side loses nothing on another
		}
		if l.epoch.Counter >= rep.Epoch.Counter {
			continue // this line began after the survey, or n would have chosen a higher epoch
		}
		for q := s.common(n, l) + 1; q <= l.last(); q++ {
			if l.recs[q-1].Epoch.Less(loss) {
				continue // likewise, though the line continued since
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

// reconcile follows status advice in the calm after careless commands, adding flags as they become necessary.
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
			o.wildly(o.barring(s, n, "calm"))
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

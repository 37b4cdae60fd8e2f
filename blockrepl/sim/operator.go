package sim

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// operator issues commands. During the fault phase they are random, but respect the conditions that each
// command documents:
//
//   - --old-master-dead is used only while the newest master is dead and stays dead until
//     the command returns, and only on an in-sync server with no forget pending against it;
//   - forget --no-majority goes only to the newest master, and the servers it excludes are not
//     promoted until they are in sync again;
//   - promotions run one at a time, except that two operators may promote two servers at
//     once without flags while no assertion is pending.
//
// In the calm the operator only follows status advice.
type operator struct {
	asserts []forced // the forced exclusions that are not answered yet
	next    uint64
	promote uint64 // the id of the promotion in progress; 0: none
	node    *node  // the server being promoted
	dead    *node  // the old master, which is kept down until the promotion ends
	rash    int64  // a careless promotion may be under way until then
	until   int64  // --old-master-dead is not used before this time, because a stopping master may have asked a slave to take over.
	advised [nodesMax]advised
	beside  uint64        // the id of the second of two concurrent promotions
	turn    int           // the index of the server whose status is checked first
	tried   [nodesMax]int // counts the attempts to promote each server after the faults
	kept    [nodesMax]int // counts the attempts to resolve a split brain for each server
	creator *node         // the server on which init creates the volume
	here    isolatedOperator
	asked   replica.Forget    // the last exclusion issued on advice, after the faults
	wild    map[uint64]string // the careless commands by id, each with the reason why it is careless
}

// advised tracks how long a node's status has given the same advice.
type advised struct {
	next  string
	looks int
}

// issueCommand issues the command of fault f, on n or on the server that must run it.
func (o *operator) issueCommand(s *Sim, f fault, n *node) {
	r := s.dice.oper
	if !n.up || n.broken() {
		return
	}
	o.next++
	switch f {
	case fPromote:
		if o.promote != 0 || s.unnoticed(n) || n.warned && !o.clear(s, n) && !o.heedless(s, n) {
			return
		}
		s.hit(f, n)
		o.promote = o.next
		o.node = n
		s.logf(n.i, "promote")
		n.post(replica.Promote{ID: o.next, DryRun: chance(r, 0.1)})
	case fOldDead:
		o.oldDead(s, n)
	case fForget:
		o.forget(s, n, false)
	case fWildLoss, fWildDead, fWildForget, fResolve:
		o.careless(s, f, n)
	case fStop:
		if n.tidy || o.promote != 0 || n.spared > s.now {
			return
		}
		s.hit(f, n)
		s.logf(n.i, "stop, with handover %v", !s.prof.blunt)
		n.tidy = true
		n.stops[o.next] = true
		o.until = s.now + 10*int64(peerTimeout)
		s.at(int64(stopMost), event{what: evQuit, n: n.i, a: o.next})
		n.post(replica.Stop{ID: o.next, Handover: !s.prof.blunt})
	case fUsurp:
		o.usurp(s, n)
	case fSet:
		o.set(s, n)
	case fTwo:
		o.two(s, n)
	case fMember:
		o.members(s)
	case fResize:
		if size := s.truth.top().size + 1 + r.IntN(4); size <= sectorsMax {
			s.hit(f, n)
			s.logf(n.i, "resize to %d sectors", size)
			n.post(replica.Resize{ID: o.next, Size: int64(size) * sectorBytes})
		}
	}
}

// set changes the volume's options, mostly at the newest master.
func (o *operator) set(s *Sim, n *node) {
	r := s.dice.oper
	if st, _ := s.newest(); !st.Epoch.IsZero() && r.IntN(8) > 0 {
		n = s.nodes[index(st.Master())]
	}
	if !n.up || n.broken() {
		return
	}
	other := roster.Continue
	if s.prof.policy == roster.Majority {
		other = roster.Majority
	}
	policy := pick(r, roster.Suspend, other)
	keep := pick[int64](r, 0, 1<<10, 8<<10, 1<<30)
	s.hit(fSet, n)
	s.logf(n.i, "set on_degraded %v, keep %d", policy, keep)
	n.post(replica.SetOptions{ID: o.next, OnDegraded: policy, Keep: keep})
}

// two promotes n while a second operator, unaware of the first, issues a command on another server within a round trip.
// Neither uses a flag that forces the command.
func (o *operator) two(s *Sim, n *node) {
	r := s.dice.oper
	if len(s.nodes) == 1 || o.dead != nil || len(o.asserts) > 0 || s.unnoticed(n) || n.warned && !o.clear(s, n) {
		return
	}
	m := s.nodes[r.IntN(len(s.nodes))]
	if m == n || !m.up || m.broken() {
		return
	}
	s.hit(fTwo, n)
	o.until = s.now + 10*int64(peerTimeout)
	s.at(exp(r, 2*s.prof.latency), event{what: evSecond, n: m.i, run: m.run})
	if s.prof.careless && n.rep.Status(n.now()).State == health.SplitBrain {
		o.keep(s, n, false)
		return
	}
	s.logf(n.i, "promote, one of two")
	n.post(replica.Promote{ID: o.next})
}

// second issues the command of a second operator during a promotion: another promotion, a resolve, an exclusion, a
// change of options or a resize.
func (o *operator) second(s *Sim, n *node) {
	r := s.dice.oper
	if s.calm || n.broken() {
		return
	}
	o.next++
	at := n
	if st, _ := s.newest(); !st.Epoch.IsZero() {
		at = s.nodes[index(st.Master())]
	}
	switch k := r.IntN(6); {
	case s.prof.careless && n.rep.Status(n.now()).State == health.SplitBrain:
		o.keep(s, n, false)
	case k < 3:
		if s.unnoticed(n) || n.warned && !o.clear(s, n) {
			return
		}
		s.logf(n.i, "promote, the other of two")
		o.beside = o.next
		n.post(replica.Promote{ID: o.next})
	case !at.up || at.broken():
	case k == 3:
		o.forget(s, at, false)
	case k == 4:
		o.set(s, at)
	default:
		o.issueCommand(s, fResize, at)
	}
}

// forced is a pending forced exclusion (forget --no-majority). With that flag the operator asserts that the excluded servers
// will not be promoted. The assertion binds the operator from the moment the command is issued, however late the server
// executes it.
type forced struct {
	id   uint64
	at   *node
	bars []*node
}

// bar notes that m must not be promoted from now on.
func (f *forced) bar(m *node) {
	m.warned = true
	f.bars = append(f.bars, m)
}

// settled drops the pending forced exclusions for which done returns true, because they are answered or never will be.
func (o *operator) settled(done func(forced) bool) { o.asserts = slices.DeleteFunc(o.asserts, done) }

// noted examines a log message of server n, and counts it for coverage. If n excludes servers under on_degraded =
// continue, the operator takes that as a warning not to promote them, because the new roster may surface even after n
// has died.
func (o *operator) noted(s *Sim, n *node, t *replica.Note) {
	switch t.Text {
	case replica.NoteTakesOver:
		s.coverage.note(ntTakenOver)
		s.checkTakeover(n)
	case replica.NoteWithout:
		s.coverage.note(ntLeftOut)
		if t.Args[3].([]health.Reason)[0].Why == health.WhyNoSpace {
			s.coverage.note(ntFullOut)
		}
	case replica.NoteNoSpace:
		s.coverage.note(ntFullOver)
	case replica.NoteShed:
		s.coverage.note(ntShed)
	}
	if t.Text != replica.NoteOnContinue {
		return
	}
	for _, id := range strings.Fields(t.Args[1].(string)) {
		m := s.nodes[index(record.MustServerID(id))]
		m.warned, m.without = true, n.journal.os.hard.State
	}
}

// builtOn reports whether st descends from epoch e. Counters alone cannot decide that when two epochs were
// forced concurrently.
func (s *Sim) builtOn(st *wire.State, e record.Epoch) bool {
	for _, n := range s.nodes {
		for _, h := range []*saved.Hard{&n.journal.os.hard, &n.journal.durable.hard} {
			if !e.IsZero() && h.State.Epoch == st.Epoch && len(h.Epochs) > 0 && !e.Less(h.Epochs[0].Epoch) {
				return slices.ContainsFunc(h.Epochs, func(x wire.EpochStart) bool { return x.Epoch == e })
			}
		}
	}
	return true
}

// clear withdraws the warning not to promote n if n is in sync again. It reports whether n may be promoted.
func (o *operator) clear(s *Sim, n *node) bool {
	open := slices.ContainsFunc(o.asserts, func(f forced) bool { return slices.Contains(f.bars, n) })
	if st, _ := s.newest(); s.member(n) && !open && newerState(st, &n.without) && s.builtOn(st, n.leftBy) {
		n.warned = false
	}
	return !n.warned
}

// usurp promotes n while the master is isolated or paused. The old master keeps its role and its clients, and
// reconnects later.
func (o *operator) usurp(s *Sim, n *node) {
	st, _ := s.newest()
	if st.Epoch.IsZero() || o.promote != 0 || n.warned && !o.clear(s, n) && !o.heedless(s, n) {
		return
	}
	m := s.nodes[index(st.Master())]
	if m == n || !m.up {
		return
	}
	s.hit(fUsurp, n)
	r := s.dice.oper
	if r.IntN(3) == 0 {
		s.inflict(fPause, m)
	} else {
		s.inflict(fIsolate, m)
		if r.IntN(2) == 0 { // Sometimes the other servers notice the cut at once, while the master does not.
			for _, k := range s.nodes {
				if l := s.linkOf[k.i][m.i]; k != m && l != nil {
					s.at(0, event{what: evLinkDown, n: k.i, run: k.run, a: l.session})
				}
			}
		}
	}
	s.at(exp(r, peerTimeout/2), event{what: evUsurp, n: n.i, run: n.run})
}

// usurped promotes n after usurp has isolated or paused the master. Sometimes it crashes another server during the
// promotion.
func (o *operator) usurped(s *Sim, n *node) {
	if o.promote != 0 || s.calm || s.now < s.quiet || s.unnoticed(n) {
		return
	}
	if n.warned && !s.prof.careless && !o.clear(s, n) {
		return // a warning not to promote n has come meanwhile
	}
	o.next++
	if n.warned && s.prof.careless {
		o.markCareless("barred")
	}
	o.promote = o.next
	o.node = n
	s.logf(n.i, "promote, behind the master's back")
	n.post(replica.Promote{ID: o.next})
	if m := s.nodes[s.dice.oper.IntN(len(s.nodes))]; m != n && s.dice.oper.IntN(2) == 0 {
		s.at(exp(s.dice.oper, peerTimeout/8), event{what: evCrash, n: m.i, run: m.run})
	}
}

// oldDead promotes a member of the in-sync set when the newest master is dead.
func (o *operator) oldDead(s *Sim, n *node) {
	st, proposed := s.newest()
	if o.promote != 0 || s.now < o.until || st.Epoch.IsZero() || !s.member(n) || proposed != nil && proposed.Master() != st.Master() {
		return
	}
	if !n.doubt.Epoch.IsZero() && !newerState(st, &n.doubt) {
		return // an earlier command to exclude n may still take effect
	}
	if s.hopeless(n) {
		return // promoting n would exclude the only complete images
	}
	m := s.nodes[index(st.Master())]
	if m == n || m.up || n.warned && !o.clear(s, n) && !o.heedless(s, n) {
		return
	}
	s.hit(fOldDead, n)
	o.promote = o.next
	o.node = n
	o.dead = m
	m.held = true
	if s.now < o.rash {
		o.markCareless("two at once")
	}
	s.logf(n.i, "promote --old-master-dead (%v)", m.id)
	n.post(replica.Promote{ID: o.next, OldMasterDead: true})
}

// forget excludes a random server, if n believes that it is the master.
func (o *operator) forget(s *Sim, n *node, wild bool) {
	r := s.dice.oper
	if n.rep.Epoch().Server != n.id {
		return
	}
	m := s.nodes[r.IntN(len(s.nodes))]
	if m == n {
		return
	}
	force := wild || chance(r, 0.4) && s.prof.policy != roster.Majority
	if force {
		// --no-majority asserts that m will not be promoted, so n must be the newest master and no promotion may be
		// running.
		st, proposed := s.newest()
		if n.damaged && !wild {
			return // a restored server must not exclude the peers that could detect its loss
		}
		if !wild && (o.promote != 0 || s.now < max(o.until, o.rash) || st.Master() != n.id || proposed != nil && proposed.Master() != n.id) {
			return
		}
		f := forced{id: o.next, at: n}
		for _, k := range s.nodes { // Bar all other servers from promotion, because n leads alone if it loses its majority.
			if k != n {
				f.bar(k)
			}
		}
		o.asserts = append(o.asserts, f)
	}
	if wild {
		s.hit(fWildForget, n)
		s.truth.alone[n.rep.Epoch()] = true
		n.rash = o.next // n may begin a new epoch alone to carry out the command
	} else {
		s.hit(fForget, n)
	}
	if st, _ := s.newest(); st != nil {
		m.doubt = *st
	}
	s.logf(n.i, "forget %v, force %v", m.id, force)
	n.post(replica.Forget{ID: o.next, Server: m.id, Force: force})
}

// result handles a command's result.
func (o *operator) result(s *Sim, n *node, r *replica.Result) {
	s.logf(n.i, "command %d: %v, %v", r.ID, r.Err, r.Why)
	if r.ID == n.rash && n.rep.Status(n.now()).Role != wire.RoleCandidate {
		n.rash = 0
	}
	for _, f := range o.asserts {
		if st := n.rep.Status(n.now()).Config; f.id == r.ID && r.Err == nil {
			for _, m := range s.nodes { // the result also names servers excluded by an earlier change
				if !inState(&st, m.id) {
					m.warned = true
				}
			}
		}
	}
	o.settled(func(f forced) bool { return f.id == r.ID })
	if rep := r.Report; r.Err == nil && rep != nil && !rep.Epoch.IsZero() && !rep.Already {
		o.leftOut(s, n, r)
		if r.ID == o.beside {
			s.coverage.note(ntSecond)
		}
	}
	o.answered(s, n, r)
	o.retryForced(s, n, r)
	if n.initRun != nil && r.ID == n.initRun.id {
		s.initialized(n, r.Err)
	}
	if r.ID == o.promote {
		o.ended(s)
	}
	if n.stops[r.ID] {
		s.checkGracefulStop(n)
		n.ends = true // n exits after the remaining effects of this round
	}
}

// quit kills a server whose graceful stop timed out.
func (o *operator) quit(s *Sim, n *node, command uint64) {
	switch {
	case !n.up || !n.stops[command]:
	case n.paused:
		s.at(int64(peerTimeout), event{what: evQuit, n: n.i, a: command})
	default:
		s.logf(n.i, "stops without an answer")
		o.end(s, n)
	}
}

// end finishes a graceful stop and schedules the restart.
func (o *operator) end(s *Sim, n *node) {
	for j := range s.nodes {
		if l := s.linkOf[n.i][j]; l != nil && chance(s.dice.oper, 0.9) {
			s.send(n, l.session, &wire.Leaving{Reason: "stops", Restart: true, Vow: n.rep.Vow()})
		}
	}
	s.crash(n, false)
	s.at(exp(s.dice.oper, peerTimeout), event{what: evStart, n: n.i})
}

// leftOut checks that the result of a promotion warns about every server that it excluded. The operator heeds the
// warning only after a forced promotion. Otherwise it ignores the warning, to test that the rules alone keep those
// servers from being promoted.
func (o *operator) leftOut(s *Sim, n *node, r *replica.Result) {
	rep := r.Report
	out := func(id record.ServerID) bool { return !slices.Contains(rep.InSync, id) }
	barred := func(id record.ServerID) bool {
		return slices.ContainsFunc(r.Why, func(w health.Reason) bool { return w.Why == health.WhyBarred && slices.Contains(w.Servers, id) })
	}
	st := n.rep.Status(n.now()).Config
	for _, line := range rep.Servers {
		if m, _ := st.Member(line.Server); m.Role == roster.Copy && line.InSync && out(line.Server) && !barred(line.Server) {
			s.fail("an excluded server is named", "%v is promoted to %v without %v, which the report has in sync; the result says %v", n.id, rep.Epoch, line.Server, r.Why)
		}
	}
	forced := len(st.Voters()) == 1 || st.Epoch != rep.Epoch // n may already follow a later epoch
	for _, m := range s.nodes {
		if forced && len(r.Why) > 0 && out(m.id) {
			m.warned = true
			m.leftBy = rep.Epoch
		}
	}
}

func (o *operator) ended(s *Sim) {
	o.promote = 0
	o.node = nil
	if o.dead != nil {
		o.dead.held = false
		s.at(0, event{what: evStart, n: o.dead.i})
		o.dead = nil
	}
}

// crashed drops the pending commands of a dead server.
func (o *operator) crashed(n *node) {
	o.settled(func(f forced) bool { return f.at == n })
	if o.node == n {
		o.ended(n.s)
	}
}

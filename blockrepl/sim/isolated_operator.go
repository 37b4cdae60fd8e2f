package sim

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
)

// In some schedules a server is cut off together with an operator who can reach only that server. The
// operator follows its advice literally, including any flags, without being able to verify them. The other
// servers continue with their own operator. No outcome is excused: two masters or a lost write mean that the
// advice was wrong.

// isolatedOperator is a simulated operator who is cut off together with one server, and follows that server's advice.
type isolatedOperator struct {
	n     *node // the only server that the operator can reach; nil: no operator is isolated
	group uint64
	blank int64 // the last time at which the status did not advise an init
	until int64
	next  string // the advice seen at the last check
	turn  int    // index of the next advised command to try
}

// isolate cuts off a server, usually the master and usually alone, for long enough that the others choose another
// master. It gives that server an isolated operator.
func (o *operator) isolate(s *Sim, n *node) {
	r := s.dice.here
	if st, _ := s.newest(); !st.Epoch.IsZero() && r.IntN(3) > 0 {
		n = s.nodes[index(st.Master())]
	}
	if o.here.n != nil || len(s.nodes) == 1 {
		return
	}
	group := uint64(1) << n.i
	if len(s.nodes) > 3 && r.IntN(3) == 0 {
		group |= 1 << r.IntN(len(s.nodes))
	}
	long := 4*int64(peerTimeout) + exp(r, 8*peerTimeout)
	s.hit(fIsolatedOperator, n)
	s.logf(n.i, "is cut off for %v, with an operator who obeys its status", time.Duration(long))
	s.part(group, true)
	o.here = isolatedOperator{n: n, group: group, blank: s.now, until: s.now + long}
	if r.IntN(4) == 0 {
		n.hungTo = s.now + exp(r, 4*peerTimeout)
	}
	if r.IntN(3) == 0 {
		s.at(r.Int64N(long/2), event{what: evCrash, n: n.i})
	}
	s.at(int64(isolatedOperatorLook), event{what: evIsolatedOperator, n: n.i})
}

// look is the isolated operator's periodic step. It checks the server's status, and follows advice that it has seen
// twice in a row. It ends the isolation when the time is up.
func (h *isolatedOperator) look(s *Sim) {
	n := h.n
	if s.calm || s.now > h.until {
		if !s.calm {
			s.part(h.group, false)
		}
		s.logf(n.i, "is reached again")
		s.at(0, event{what: evStart, n: n.i})
		*h = isolatedOperator{}
		return
	}
	s.at(int64(isolatedOperatorLook), event{what: evIsolatedOperator, n: n.i})
	if !n.up || n.paused {
		return
	}
	v := n.rep.Status(n.now())
	if !Advises(v.Next, health.DoInit) {
		h.blank = s.now
	}
	why, next := explain.Status(&v, nil)
	if next == "" || next != h.next {
		h.next = next
		return
	}
	h.next = ""
	s.logf(n.i, "status: %v, %s; next: %s", v.State, why, next)
	h.obey(s, &v)
}

// obey performs one of the actions that status v advises and that are possible on the isolated server. Each call tries
// the next action.
func (h *isolatedOperator) obey(s *Sim, v *replica.Status) {
	n := h.n
	o := &s.oper
	list := Here(v.Next)
	h.turn++
	if k := h.turn % (len(list) + 1); k == len(list) {
		if Advises(v.Next, health.DoStop) {
			s.crash(n, false) // The server stays down, because the operator cannot see when another server leads.
		} else if Restarts(v) {
			s.crash(n, false)
			s.at(0, event{what: evStart, n: n.i})
		}
		return
	} else {
		list = list[k:]
	}
	if o.dead != nil || len(o.asserts) > 0 || n.broken() {
		return // The main operator has just forced a command, and so has asserted that no such command runs.
	}
	a := &list[0]
	if a.Do == health.DoPromote && n.warned && !o.clear(s, n) {
		return // a forced promotion warned against promoting this server
	}
	if a.Do == health.DoPromote && s.unnoticed(n) {
		return // The server's disk lost data in a blackout, which is undetectable until the other servers return.
	}
	o.next++
	s.logf(n.i, "obeyed: %v %v %v", a.Do, a.Servers, a.Flags)
	switch a.Do {
	case health.DoPromote:
		o.until = s.now + 10*int64(peerTimeout)
		n.post(replica.Promote{ID: o.next, OldMasterDead: slices.Contains(a.Flags, "--old-master-dead"), AcceptLoss: slices.Contains(a.Flags, "--accept-loss")})
	case health.DoForget:
		m := s.nodes[index(a.Servers[0])]
		if st, _ := s.newest(); st != nil {
			m.doubt = *st
		}
		n.post(replica.Forget{ID: o.next, Server: m.id, Force: slices.Contains(a.Flags, "--no-majority")})
	case health.DoInit:
		// Wait until the advice has stood for a while, because the other servers may have begun to create the volume
		// since the last contact.
		if n.initRun == nil && s.now > h.blank+3*int64(peerTimeout) {
			n.beginInit(initKeep, false)
		}
	}
	s.coverage.note(ntObeyed)
}

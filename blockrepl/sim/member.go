package sim

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// In some schedules the last server is a witness, and the operator makes servers asynchronous copies or removes them
// under load. After the faults have stopped, every server but the witness becomes a full copy again.

// drawMembers decides whether this schedule has a witness, and whether the operator changes the members' roles. It uses
// its own random stream.
func (s *Sim) drawMembers(opt Options) {
	r := s.dice.member
	p := &s.prof
	p.witness = p.nodes > 2 && !p.init && chance(r, 0.2) && !opt.off(fWitness)
	if p.nodes > 1 && !p.careless && chance(r, 0.15) && !opt.off(fMember) {
		p.weight[fMember] = 4
		p.total += p.weight[fMember]
	}
}

// witness reports whether n is configured as a witness, which votes but holds no data.
func (n *node) witness() bool { return n.s.prof.witness && int(n.i) == n.s.prof.nodes-1 }

// hasImage reports whether n believes it holds an image of the volume. Clients connect only to such servers.
func (n *node) hasImage() bool {
	h := &n.journal.os.hard
	m, ok := h.State.Member(n.id)
	return h.State.IsZero() && !n.witness() || ok && m.Role != roster.Witness
}

// members changes a random server's role through the newest master, or starts or cancels a move to it.
func (o *operator) members(s *Sim) {
	r := s.dice.member
	st, proposed := s.newest()
	m := s.nodes[r.IntN(len(s.nodes))]
	if st.IsZero() || proposed != nil || m.witness() {
		return
	}
	n := s.nodes[index(st.Master())]
	if m == n || !n.up || n.broken() {
		return
	}
	role := pick(r, roster.Copy, roster.Copy, roster.Async, 0)
	s.hit(fMember, n)
	if _, member := st.Member(m.id); (!member || st.Move.To == m.id) && chance(r, 0.7) {
		ev := replica.Move{ID: o.next, Epoch: st.Epoch, Number: st.Number} // without Start, the command cancels the current move
		if from := pick(r, st.Members...); !member && from.Role == roster.Copy {
			ev.Start = roster.Move{From: from.ID, To: m.id, Cause: roster.Heal}
		}
		s.logf(n.i, "move %+v", ev.Start)
		n.post(ev)
		return
	}
	s.logf(n.i, "make %v role %v", m.id, role)
	n.post(replica.SetMember{ID: o.next, Server: m.id, Role: role, OneCopy: true})
}

// restore makes one removed, asynchronous or moving server a full copy again, after the faults have stopped. It reports
// whether it issued a command.
func (o *operator) restore(s *Sim) bool {
	st, proposed := s.newest()
	if s.prof.weight[fMember] == 0 || st.IsZero() || proposed != nil {
		return false
	}
	n := s.nodes[index(st.Master())]
	if !n.up {
		return false
	}
	if v := n.rep.Status(n.now()); !v.Serving || v.State == health.Suspended { // The operator first gets the master to serve again.
		return false
	}
	for _, m := range s.nodes {
		if was, _ := st.Member(m.id); was.Role == roster.Copy && (st.Move.To != m.id && st.Move.From != m.id || m == n) || m.witness() {
			continue
		}
		o.next++
		s.logf(n.i, "make %v a copy again", m.id)
		n.post(replica.SetMember{ID: o.next, Server: m.id, Role: roster.Copy})
		return true
	}
	return false
}

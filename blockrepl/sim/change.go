package sim

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// server returns the node's identity as a roster lists it: its id, and the incarnation of its current data directory.
func (n *node) server() roster.Server {
	return roster.Server{ID: n.id, Incarnation: n.journal.os.hard.Incarnation(n.incarnation)}
}

// changing checks each new roster (the volume's membership) that master n considers in force. A majority of the voters
// and every in-sync server must have stored the roster, and a newly admitted server must have a complete image.
func (s *Sim) changing(n *node) {
	st, ok := n.rep.InForce()
	if !ok || st.Compare(&n.roster.Roster) == 0 {
		return
	}
	old := n.roster
	n.roster = *st
	if old.Epoch == st.Epoch {
		s.checkReadmission(n, &old, st)
	}
	var accepted []roster.Server
	for _, m := range s.nodes {
		d := &m.journal.durable.hard
		if was, ok := st.Member(m.id); ok && m.damaged {
			accepted = append(accepted, was.Server) // m counts as having accepted the roster before a fault destroyed its data
		} else if d.State.Compare(&st.Roster) >= 0 {
			accepted = append(accepted, m.server(), was.Server) // m may have accepted the roster in an earlier incarnation, which no longer votes.
		} else if inState(st, m.id) {
			s.fail("a roster is accepted first", "%v puts roster %d of %v into force; %v, which is in sync, has not accepted it", n.id, st.Number, st.Epoch, m.id)
			return
		}
		if inState(st, m.id) && old.Epoch == st.Epoch && !inState(&old, m.id) && d.Resync != nil && !m.damaged && !st.Epoch.Less(d.Promised) {
			s.fail("in sync is whole", "%v admits %v in roster %d of %v, whose image is being copied", n.id, m.id, st.Number, st.Epoch)
			return
		}
	}
	remaining := slices.DeleteFunc(st.Voters(), func(v roster.Server) bool { return s.nodes[index(v.ID)].server() != v })
	all := !slices.ContainsFunc(remaining, func(v roster.Server) bool { return !slices.Contains(accepted, v) })
	if have, need := st.Majority(accepted); have < need && !all {
		s.fail("a roster is accepted first", "%v puts roster %d of %v into force; %d voters have accepted it, %d must", n.id, st.Number, st.Epoch, have, need)
	}
}

// accepted reports whether roster st may be in force, because every in-sync server and a majority of the voters have
// durably stored it or a newer one.
func (s *Sim) accepted(st *wire.State) bool {
	var list []roster.Server
	for _, n := range s.nodes {
		if n.journal.durable.hard.State.Compare(&st.Roster) >= 0 {
			list = append(list, n.server())
		} else if inState(st, n.id) {
			return false
		}
	}
	have, need := st.Majority(list)
	return have >= need
}

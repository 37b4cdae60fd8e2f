package roster

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Each edit returns a modified copy of the roster for the master to propose.

// With adds m, replacing any member with the same ID.
func (r Roster) With(m Member) Roster {
	r.Members = slices.DeleteFunc(slices.Clone(r.Members), func(old Member) bool { return old.ID == m.ID })
	r.Members = append(r.Members, m)
	slices.SortFunc(r.Members, func(a, b Member) int { return a.ID.Compare(b.ID) })
	return r
}

// Drop removes a server from the in-sync set. If vote is true, the server also loses its vote.
func (r Roster) Drop(id record.ServerID, vote bool) Roster {
	r.InSync = slices.DeleteFunc(slices.Clone(r.InSync), func(s Server) bool { return s.ID == id })
	if m, ok := r.Member(id); ok && vote {
		m.Votes = false
		return r.With(m)
	}
	return r
}

// Admit adds a caught-up copy to the in-sync set and makes it a voter.
func (r Roster) Admit(s Server) Roster {
	r.InSync = append(slices.Clone(r.InSync), s)
	slices.SortFunc(r.InSync, func(a, b Server) int { return a.ID.Compare(b.ID) })
	return r.With(Member{Server: s, Role: Copy, Votes: true})
}

// Appoint sets a server's role, or removes the server if role is 0. A new copy starts out of sync. If the server is
// part of a move (a replacement of a member), the move ends without further steps.
func (r Roster) Appoint(id record.ServerID, role Role) Roster {
	r.Healing = r.release(id)
	if role != Copy {
		r = r.Drop(id, false)
	}
	if role == 0 {
		r.Members = slices.DeleteFunc(slices.Clone(r.Members), func(m Member) bool { return m.ID == id })
		return r
	}
	m, _ := r.Member(id)
	m.ID = id
	m.Role = role
	m.Votes = m.Votes && role != Async
	return r.With(m)
}

// Count returns the number of members that have one of the roles.
func (r *Roster) Count(roles ...Role) (n int) {
	for _, m := range r.Members {
		if slices.Contains(roles, m.Role) {
			n++
		}
	}
	return n
}

// Everyone returns the union of a and b by ID, preferring the entries of a.
func Everyone(a, b []Member) []Member {
	all := slices.Clone(a)
	for _, m := range b {
		if !slices.ContainsFunc(a, func(o Member) bool { return o.ID == m.ID }) {
			all = append(all, m)
		}
	}
	return all
}

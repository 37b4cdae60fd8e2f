package roster

import "slices"

// The invariants are stated on the fields. The simulators assert them after every step; a server never does.

// BrokenInvariant returns the first invariant that r violates, or "".
func (r *Roster) BrokenInvariant() string {
	for i, m := range r.Members {
		switch {
		case i > 0 && r.Members[i-1].ID.Compare(m.ID) >= 0:
			return "the members ascend by ID"
		case m.Role < Copy || m.Role > Async:
			return "a member has a role"
		case m.Role == Async && m.Votes:
			return "an asynchronous copy must have no vote"
		case slices.Contains(r.Evicted, m.ID):
			return "an evicted server must not be a member"
		}
	}
	for _, s := range r.InSync {
		if !slices.Contains(r.Members, Member{s, Copy, true}) {
			return "an in-sync server must be a voting copy"
		}
	}
	from, _ := r.Member(r.Move.From)
	to, _ := r.Member(r.Move.To)
	switch {
	case repeats(r.InSync) || repeats(r.Evicted):
		return "no server may be listed twice as in sync or as evicted"
	case r.IsZero() != r.Epoch.IsZero():
		return "a roster (membership) must have both an epoch (a master's term) and a version number, or neither"
	case !r.IsZero() && !r.HasInSync(r.Master()):
		return "the master is in sync"
	case r.Epoch.Less(r.Overruled):
		return "Overruled <= Epoch"
	case len(r.Forks) > ForksMax || len(r.Evicted) > EvictedMax:
		return "forks and evictions are bounded"
	case r.Move != Move{} && (from.Role == 0 || from.Role != to.Role || from.ID == to.ID):
		return "a move of a copy or witness must be between two members that have the same role"
	case r.Move != Move{} && r.Move.Cause == 0:
		return "a move has a cause"
	}
	return ""
}

// BrokenInvariant returns the first invariant that g or its roster violates, or "".
func (g *Register) BrokenInvariant() string {
	if g.Promised.Less(g.Accepted.Epoch) {
		return "Accepted.Epoch <= Promised"
	}
	return g.Accepted.BrokenInvariant()
}

// BrokenInvariant returns the first invariant that l or one of its rosters violates, or "".
func (l *Leader) BrokenInvariant() string {
	if len(l.proposals) == 0 {
		return "a leader has a roster"
	}
	if repeats(l.gone) {
		return "an incarnation ends once"
	}
	first := &l.proposals[0]
	for i := range l.proposals {
		p := &l.proposals[i]
		switch broken := p.BrokenInvariant(); {
		case broken != "":
			return broken
		case p.Epoch != first.Epoch || p.Number != first.Number+uint64(i):
			return "the rosters (memberships) that a master proposes must be numbered consecutively within one epoch (term)"
		case p.Master() != l.self.ID || !slices.Contains(p.InSync, l.self):
			return "the rosters (memberships) that a master proposes must name that server as the master"
		case repeats(p.accepted):
			return "a server accepts a roster once"
		case i > 0 && votersChanged(&first.Roster, &p.Roster) > 1:
			return "the rosters (memberships) that may be in force must differ in at most one voter"
		}
	}
	return ""
}

// BrokenInvariant returns the first invariant that c violates, or "".
func (c *Candidacy) BrokenInvariant() string {
	switch {
	case c.epoch.Server != c.self.ID:
		return "a candidate's epoch is its own"
	case c.epoch.Less(c.newest.Epoch):
		return "a vote for a candidate must not carry a roster (membership) of a newer epoch (term) than the candidate's"
	case len(c.promised) == 0 || c.promised[0] != c.self:
		return "the first vote that a candidate for master counts must be its own"
	case repeats(c.promised):
		return "a server's promise counts once"
	}
	return c.newest.BrokenInvariant()
}

// repeats reports whether a list holds a value twice.
func repeats[T comparable](list []T) bool {
	for i, v := range list {
		if slices.Contains(list[:i], v) {
			return true
		}
	}
	return false
}

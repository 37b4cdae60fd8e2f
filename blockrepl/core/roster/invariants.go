package roster

import "slices"

// The invariants are stated on the fields. The simulators assert them after every step; a server never does.

// BrokenInvariant returns the first invariant that r violates, or "".
func (r *Roster) BrokenInvariant() string {
	for i, m := range r.Members {
		switch {
		case i > 0 && r.Members[i-1].ID.Compare(m.ID) >= 0:
			return "the members ascend by ID"
		case m.Role == Async && m.Votes:
			return "an asynchronous copy has no vote"
		case slices.Contains(r.Evicted, m.ID):
			return "an evicted server is not a member"
		}
	}
	for i, s := range r.InSync {
		switch {
		case !slices.Contains(r.Members, Member{s, Copy, true}):
			return "an in-sync server is a voting copy"
		case slices.Contains(r.InSync[:i], s):
			return "no server is in sync twice"
		}
	}
	from, _ := r.Member(r.Move.From)
	to, _ := r.Member(r.Move.To)
	switch {
	case r.IsZero() != r.Epoch.IsZero():
		return "a roster has both an epoch and a number, or neither"
	case !r.IsZero() && !r.HasInSync(r.Master()):
		return "the master is in sync"
	case r.Epoch.Less(r.Overruled):
		return "Overruled <= Epoch"
	case len(r.Forks) > ForksMax || len(r.Evicted) > EvictedMax:
		return "forks and evictions are bounded"
	case r.Move != Move{} && (from.Role == 0 || from.Role != to.Role || from.ID == to.ID):
		return "a move is between two members of one role"
	}
	return ""
}

// BrokenInvariant returns the first invariant that l or one of its rosters violates, or "".
func (l *Leader) BrokenInvariant() string {
	if len(l.proposals) == 0 {
		return "a leader has a roster"
	}
	first := &l.proposals[0]
	for i := range l.proposals {
		p := &l.proposals[i]
		switch broken := p.BrokenInvariant(); {
		case broken != "":
			return broken
		case p.Epoch != first.Epoch || p.Number != first.Number+uint64(i):
			return "a leader's rosters are consecutive in one epoch"
		case p.Master() != l.self.ID || !slices.Contains(p.InSync, l.self):
			return "a leader is the master of its rosters"
		case i > 0 && votersChanged(&first.Roster, &p.Roster) > 1:
			return "the rosters that may be in force differ in at most one voter"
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
		return "no promise carries a roster of a newer epoch"
	case len(c.promised) == 0 || c.promised[0] != c.self:
		return "a candidate's first promise is its own"
	}
	return c.newest.BrokenInvariant()
}

package roster

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A move replaces one member by a new one in the same role. It is recorded in the roster, so any master can
// resume it, and a member that the operator added is never mistaken for part of one.
//
//	Start    add To without a vote; it copies and catches up
//	Advance  all voters are up:  To votes, then From is removed
//	         From is down:       From is removed, then To votes like any new member
//
// The first order never reduces the copies in sync. The second never enlarges the majority while a voter is
// missing. If From is up and another voter is down, neither order is safe, and the move waits.
//
// If To is the volume's witness, the two servers swap roles in a single roster, and no move is recorded. The
// voters stay the same, and From must be out of sync, so neither the majority nor the copies in sync change.

// Healing is the part of a roster that concerns automatic changes of members.
type Healing struct {
	Placement
	Move Move `json:",omitzero"`
	// Evicted lists the servers that moves have removed, oldest first. They discard their copies, unlike a
	// server that the operator removed.
	// Invariant: none is a member or appears twice, and there are at most EvictedMax.
	Evicted []record.ServerID `json:",omitempty"`
}

// EvictedMax bounds Healing.Evicted. A server that drops off the list keeps its copy until the operator
// removes it.
const EvictedMax = 32

// IsZero reports whether nothing is set, as in all rosters of versions before 0.2.0.
func (h Healing) IsZero() bool {
	return h.Placement == Placement{} && h.Move == Move{} && len(h.Evicted) == 0
}

// Placement holds the operator's options for choosing and replacing members.
type Placement struct {
	HealAfter time.Duration // how long a member may be away or out of sync before it is replaced; 0: indefinitely
	Tags      string        // comma-separated; a server needs all of them to receive a copy
	Apart     string        // the location label in which all members must differ, or ""
}

// HealAfterMax bounds Placement.HealAfter.
const HealAfterMax = 365 * 24 * time.Hour

// Move is a replacement in progress. The zero value means none.
//
// Invariant: From and To are two members with the same role, and Cause is set.
type Move struct {
	From, To record.ServerID
	Cause    Cause
}

// Planned reports whether m replaces a healthy member.
func (m Move) Planned() bool { return m.Cause == Drain || m.Cause == Balance }

// Cause is why a member is replaced.
type Cause uint8

// The causes. Zero is invalid.
const (
	Heal    Cause = 1 // it has been away or out of sync for too long
	Drain   Cause = 2 // its server is being drained
	Balance Cause = 3 // the operator is evening out the servers' copies
)

func (c Cause) String() string {
	return map[Cause]string{Heal: "heal", Drain: "drain", Balance: "balance"}[c]
}

// Start adds m.To in the role of m.From, or swaps their roles if m.To is a witness. It returns false if the move
// does not fit the roster.
func (r Roster) Start(m Move) (Roster, bool) {
	from, ok := r.Member(m.From)
	to, taken := r.Member(m.To)
	switch {
	case !ok || from.Role == Async || r.Move.Cause != 0:
		return r, false
	case to.Role == Witness && from.Role == Copy && !r.HasInSync(from.ID):
		return r.Appoint(to.ID, Copy).Appoint(from.ID, Witness), true
	case taken:
		return r, false
	}
	r = r.Appoint(m.To, from.Role)
	r.Move = m
	return r, true
}

// Advance returns the next roster of the move, or false if the move must wait. to is the new member, which must
// have caught up. up lists the responsive servers.
func (r Roster) Advance(to Server, up []Server) (Roster, bool) {
	from, _ := r.Member(r.Move.From)
	target, _ := r.Member(to.ID)
	fromUp := slices.ContainsFunc(up, from.is)
	have, _ := r.Majority(up)
	switch allUp := have == len(r.Voters()); {
	// Wait while the new member is down, or the old one is down but in sync: the policy OnDegraded excludes it.
	case !slices.Contains(up, to), !fromUp && r.HasInSync(from.ID):
		return r, false
	case target.Votes:
		whole := target.Server == to && (target.Role == Witness || r.HasInSync(to.ID))
		return r.evict(from.ID), whole && from.ID != r.Master()
	case allUp && target.Role == Copy:
		return r.Admit(to), true
	case allUp:
		return r.With(Member{to, Witness, true}), true
	}
	return r.With(Member{to, target.Role, false}).evict(from.ID), !fromUp
}

// Cancel returns the roster without the move's new member. It returns false if there is no move, or if the new member
// is already in sync.
func (r Roster) Cancel() (Roster, bool) {
	return r.evict(r.Move.To), r.Move.Cause != 0 && !r.HasInSync(r.Move.To)
}

// evict ends the move by removing one of its two servers.
func (r Roster) evict(id record.ServerID) Roster {
	r = r.Appoint(id, 0)
	r.Evicted = append(slices.Clone(r.Evicted[max(0, len(r.Evicted)+1-EvictedMax):]), id)
	return r
}

// release returns h without any mention of server id: it ends a move that involves the server, and removes the server
// from Evicted.
func (h Healing) release(id record.ServerID) Healing {
	if id == h.Move.From || id == h.Move.To {
		h.Move = Move{}
	}
	if i := slices.Index(h.Evicted, id); i >= 0 {
		h.Evicted = slices.Concat(h.Evicted[:i], h.Evicted[i+1:])
	}
	return h
}

// Lasting returns how many copies and witnesses the volume will have after the move in progress, if there is one.
func (r *Roster) Lasting() int {
	if r.Move.Cause != 0 {
		return r.Count(Copy, Witness) - 1
	}
	return r.Count(Copy, Witness)
}

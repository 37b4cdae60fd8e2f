package roster

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a candidate's request for a promise, or a master's roster. Does: decides whether this server
// agrees. Goes to: the disk, then the reply.

// Errors of Accept.
var (
	// ErrOld: a newer epoch is promised, or a newer roster accepted.
	ErrOld = errors.New("a newer epoch (a master's term) or roster (membership) is known")
	// ErrSplit means a split brain: the roster comes from the other side of a fork (a forced promotion), and following
	// it could drop records that this side committed. The operator must choose a side.
	ErrSplit = errors.New("the other side of a fork")
)

// Register is the state that each server persists next to its journal. A change must be fsynced before it is
// relied on or revealed to a peer.
type Register struct {
	Promised record.Epoch // this server rejects all older epochs
	// Accepted is the newest roster accepted.
	// Invariant: Accepted.Epoch <= Promised.
	Accepted Roster
}

// Promise promises epoch e unless a newer one is promised (rule R1). The server then leads no older epoch.
// Repeating a promise succeeds: an epoch has one candidate, which asks again when an answer is lost.
func (g *Register) Promise(e record.Epoch) bool {
	if e.Less(g.Promised) {
		return false
	}
	g.Promised = e
	return true
}

// Accept adopts roster r at server self (rules R1 and R8). whole is true if joining r's epoch would
// cut no record from self's journal.
func (g *Register) Accept(self Server, r *Roster, whole bool) error {
	if r.Epoch.Less(g.Promised) || r.Compare(&g.Accepted) <= 0 {
		return ErrOld
	}
	if !Follows(self, &g.Accepted, r, whole) {
		return ErrSplit
	}
	g.Accepted = *r
	g.Promised = r.Epoch
	return nil
}

// Takes reports whether this server accepts records of epoch e (rule R5): it must have accepted a roster of e
// and promised no newer epoch.
func (g *Register) Takes(e record.Epoch) bool {
	return e == g.Accepted.Epoch && e == g.Promised
}

// Follows reports whether server self may move from roster own to next without the operator (rule R8). It may
// if:
//   - no fork separates the rosters, or the operator has overruled self's side;
//   - self is in sync in own and no record of its journal would be cut (whole). Other servers cannot judge
//     by their journals: their side may have committed records they never saw, and needs their vote; or
//   - the server of the first fork that self lacks holds everything committed on this side, because it is
//     in sync in own or forked from a roster at least as new.
//
// Anything else is a split brain.
func Follows(self Server, own, next *Roster, whole bool) bool {
	a, b := aligned(own.Forks, next.Forks)
	n := len(a)
	switch {
	case own.IsZero(), !next.Overruled.Less(own.Epoch), slices.Equal(a, b):
		return true
	case whole && slices.Contains(own.InSync, self):
		return true
	case len(b) <= n || !slices.Equal(a, b[:n]):
		return false
	}
	f := &b[n]
	base := Roster{Epoch: f.Epoch, Number: f.Number}
	return slices.Contains(own.InSync, f.Server) || own.Compare(&base) <= 0
}

// aligned makes two lists of forks start at the same fork, by dropping from each the leading forks that the other has
// pruned (see Leader.Propose). Forks are pruned only after every member has agreed on them.
func aligned(a, b []Fork) (_, _ []Fork) {
	from := func(long, short []Fork) []Fork {
		if len(short) == 0 {
			return long
		}
		return long[max(0, slices.Index(long, short[0])):]
	}
	return from(a, b), from(b, a)
}

package roster

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a candidate that asks for a promise, a master that tells its roster. Does: decides
// whether this server goes along. Goes to: the disk, then the answer.

// Why a roster is not accepted.
var (
	// ErrOld: a newer epoch is promised, or a newer roster accepted.
	ErrOld = errors.New("a newer epoch or roster is known")
	// ErrSplit: the roster is of another side of a fork, and to follow it could drop what this
	// side committed. People choose a side.
	ErrSplit = errors.New("the other side of a fork")
)

// Register is what each server keeps durably beside its journal. A change counts, and is told,
// only when it is fsynced.
type Register struct {
	Promised record.Epoch // no older epoch gets anything from this server any more
	Accepted Roster       // the newest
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

// Accept takes a roster in (rules 1 and 8) at server self. whole says that nothing of its journal
// would be cut by the history of the roster's epoch.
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

// Takes reports whether this server takes records of an epoch (rule 5): only after a roster of
// it, and none once a newer epoch is promised.
func (g *Register) Takes(e record.Epoch) bool {
	return e == g.Accepted.Epoch && e == g.Promised
}

// Follows reports whether server self, with one roster, goes over to another one by itself (rule 8):
//   - without a fork between them, or where people gave its side up;
//   - where it is in sync by its own roster, and nothing of its journal would be cut (whole). Any other
//     server cannot judge by its journal: its side may have committed what it never had, and needs its vote;
//   - where the server of the first fork that it lacks has all that was committed here. That is so when
//     it was in sync by self's roster, or knew a newer one by which it was.
//
// Else it is a split brain.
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

// aligned leaves out the forks of one list that are older than all of the other, where that has
// forgotten them (Leader.Propose): every member had agreed on those.
func aligned(a, b []Fork) (_, _ []Fork) {
	from := func(long, short []Fork) []Fork {
		if len(short) == 0 {
			return long
		}
		return long[max(0, slices.Index(long, short[0])):]
	}
	return from(a, b), from(b, a)
}

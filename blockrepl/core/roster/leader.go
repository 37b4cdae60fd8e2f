package roster

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Begin or Force; commands, exclusions and readmissions. Does: proposes rosters in sequence and
// tracks which one is in force. Goes to: each server's Accept; the commit number.

// Errors of Propose. All but ErrMaster may be retried later.
var (
	// ErrPending: voters change only while the previous roster is in force (rule R7).
	ErrPending = errors.New("the previous change of the volume's members is not in force yet")
	// ErrOneAtATime: a change may add or remove one voter, but not replace one (rule R7).
	ErrOneAtATime = errors.New("only one voter can be added or removed at a time")
	// ErrBehind: a server joins the in-sync set only if it holds every committed record (rule R6).
	ErrBehind = errors.New("a server that is to be in sync lacks records")
	// ErrNoVote: every in-sync server must be a voter.
	ErrNoVote = errors.New("a server that is to be in sync does not vote")
	// ErrMaster: the master is in sync in each of its rosters.
	ErrMaster = errors.New("the master cannot leave the in-sync set")
)

// Leader tracks a master's rosters for one epoch. It is not persisted: a restarted master takes a new epoch.
type Leader struct {
	self Server
	// proposals begins with the roster in force, or with the epoch's first one while none is.
	// Invariant: it is not empty, and its rosters are consecutive in one epoch.
	// Invariant: self is the master of each, and in sync in each.
	// Invariant: each differs from the first in at most one voter (rule R7).
	proposals []proposal
	gone      []Server // servers whose incarnation has ended; see Gone. Invariant: each appears once.
}

type proposal struct {
	Roster
	accepted []Server // the servers that have accepted the roster. Invariant: each appears once.
}

// Lead returns a Leader for the epoch's first roster. The master must accept that roster like any other
// server.
func Lead(self Server, first Roster) *Leader {
	return &Leader{self: self, proposals: []proposal{{Roster: first}}}
}

// Newest returns the most recently proposed roster.
func (l *Leader) Newest() Roster { return l.proposals[len(l.proposals)-1].Roster }

// InForce returns the newest roster accepted by a majority of its voters and by its whole in-sync set (rule
// R6). It returns false while there is none, and the master must not serve until then (rule R4).
func (l *Leader) InForce() (Roster, bool) {
	return l.proposals[0].Roster, l.inForce(&l.proposals[0])
}

func (l *Leader) inForce(p *proposal) bool {
	return (p.hasMajority(p.accepted) || l.unanimous(p)) && within(p.InSync, p.accepted)
}

// unanimous reports whether all voters that are not gone have accepted p, in every roster that may be in force. That is
// as safe as a majority, because a rival candidate would need a promise from one of those voters.
func (l *Leader) unanimous(p *proposal) bool {
	return len(l.gone) > 0 && l.hasAllRemaining(p.accepted)
}

func (l *Leader) remaining(r *Roster) []Server { return minus(r.Voters(), l.gone) }

// Enough returns how many of the given servers vote in r, and how many are needed to put r in force.
func (l *Leader) Enough(r *Roster, some []Server) (have, need int) {
	remaining := l.remaining(r)
	if len(l.gone) > 0 && within(remaining, some) && l.hasAllRemaining(some) {
		return len(remaining), len(remaining)
	}
	return r.Majority(some)
}

// hasAllRemaining reports whether some includes every voter of every roster that may be in force, ignoring
// incarnations that are gone.
func (l *Leader) hasAllRemaining(some []Server) bool {
	return !slices.ContainsFunc(l.proposals, func(p proposal) bool { return !within(l.remaining(&p.Roster), some) })
}

// Gone records that incarnation s has ended: its server came back with a different one.
func (l *Leader) Gone(s Server) {
	if !slices.Contains(l.gone, s) {
		l.gone = append(l.gone, s)
		l.settle()
	}
}

// Back makes incarnation s count as a voter again, after the operator has restored the server's lost data directory. It
// undoes Gone.
func (l *Leader) Back(s Server) {
	l.gone = slices.DeleteFunc(l.gone, func(o Server) bool { return o == s })
}

// Accepted notes that a server has accepted one of the epoch's rosters durably.
func (l *Leader) Accepted(by Server, number uint64) {
	for i := range l.proposals {
		if p := &l.proposals[i]; p.Number == number && !slices.Contains(p.accepted, by) {
			p.accepted = append(p.accepted, by)
		}
	}
	l.settle()
}

// settle drops the proposals that are older than the newest roster in force.
func (l *Leader) settle() {
	for i := len(l.proposals) - 1; i > 0; i-- {
		if l.inForce(&l.proposals[i]) {
			l.proposals = slices.Clone(l.proposals[i:])
			return
		}
	}
}

// Propose returns the next roster, with the members, in-sync set and options of next. has reports whether a
// server has acknowledged every committed record. The master must store the roster, call Accepted for itself,
// and only then send it to the others. The previous roster need not be in force, so a server that falls
// silent during a change can still be excluded.
func (l *Leader) Propose(next Roster, has func(Server) bool) (Roster, error) {
	r := l.Newest()
	old := r
	for _, s := range minus(next.InSync, r.InSync) {
		if !has(s) {
			return Roster{}, ErrBehind
		}
	}
	r.Number++
	r.Members = slices.Clone(next.Members)
	r.InSync = slices.Clone(next.InSync)
	r.Options = next.Options
	r.Healing = next.Healing
	if !slices.Contains(r.InSync, l.self) {
		return Roster{}, ErrMaster
	}
	if len(r.Forks) > forksKept && l.agreed() {
		r.Forks = r.Forks[len(r.Forks)-forksKept:]
	}
	if !within(r.InSync, r.Voters()) {
		return Roster{}, ErrNoVote
	}
	switch changed := votersChanged(&old, &r); {
	case changed > 1:
		return Roster{}, ErrOneAtATime
	case changed > 0 && !l.Settled():
		return Roster{}, ErrPending
	}
	l.proposals = append(l.proposals, proposal{Roster: r})
	return r, nil
}

// votersChanged counts the servers that vote in only one of two rosters.
func votersChanged(a, b *Roster) int {
	x := a.Voters()
	y := b.Voters()
	return len(minus(x, y)) + len(minus(y, x))
}

// forksKept is how many forks (forced promotions) a roster keeps when its list is pruned. One would be enough for the
// current members, but a server that was removed and is added again looks for the first fork that it lacks.
const forksKept = 16

// agreed reports whether every member has accepted the roster in force. If so, no two members can disagree
// about an earlier fork.
func (l *Leader) agreed() bool {
	return l.Settled() && !slices.ContainsFunc(l.proposals[0].Members, func(m Member) bool { return l.Lacks(m.Server) })
}

// Settled reports whether the newest roster is in force.
func (l *Leader) Settled() bool { return len(l.proposals) == 1 && l.inForce(&l.proposals[0]) }

// Lacks reports whether a server has not accepted the newest roster.
func (l *Leader) Lacks(s Server) bool {
	return !slices.Contains(l.proposals[len(l.proposals)-1].accepted, s)
}

// WaitsFor returns the servers that must acknowledge a write (rule R5): the in-sync sets of the roster in
// force and of every later proposal.
func (l *Leader) WaitsFor() []Server {
	var all []Server
	for s := range l.awaited {
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all
}

// awaited yields the servers of WaitsFor, some repeatedly. It allocates nothing, because Durable calls it for every
// event.
func (l *Leader) awaited(yield func(Server) bool) {
	for i := range l.proposals {
		for _, s := range l.proposals[i].InSync {
			if !yield(s) {
				return
			}
		}
	}
}

// Durable returns the highest number acknowledged in this epoch by every server of WaitsFor. Once the master
// serves, that is the commit number.
func (l *Leader) Durable(acknowledged func(Server) record.Seq) record.Seq {
	least := acknowledged(l.self)
	for s := range l.awaited {
		least = min(least, acknowledged(s))
	}
	return least
}

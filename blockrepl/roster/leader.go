package roster

import (
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Begin or Force; the operator, and whoever finds a server silent or whole again.
// Does: proposes rosters one after the other, and knows which is in force.
// Goes to: each server's Accept; the commit number.

// Why a change is refused. It may be tried again later but for ErrMaster.
var (
	// ErrPending: voters change only when the roster before is in force (rule 7).
	ErrPending = errors.New("the change before is not in force yet")
	// ErrOneAtATime: one voter is added or removed at a time, and none replaced (rule 7).
	ErrOneAtATime = errors.New("only one voter can be added or removed at a time")
	// ErrBehind: a server joins the in-sync set when it has all that is numbered (rule 6).
	ErrBehind = errors.New("a server that is to be in sync lacks records")
	// ErrNoVote: who is in sync votes.
	ErrNoVote = errors.New("a server that is to be in sync does not vote")
	// ErrMaster: the master is in sync in each of its rosters.
	ErrMaster = errors.New("the master cannot leave the in-sync set")
)

// Leader is a master's view of its rosters. It ends with the mastership: a master that starts
// again takes a new epoch.
type Leader struct {
	self Server
	// list begins with the roster in force, or with the epoch's first one while none is.
	//
	// Invariant: it is not empty; numbers ascend by one.
	list []proposal
	gone []Server
}

type proposal struct {
	Roster
	accepted []Server
}

// Lead begins with the epoch's first roster. The master itself accepts it, too.
func Lead(self Server, first Roster) *Leader {
	return &Leader{self: self, list: []proposal{{Roster: first}}}
}

// Newest is the roster that was proposed last.
func (l *Leader) Newest() Roster { return l.list[len(l.list)-1].Roster }

// InForce is the newest roster that a majority of its voters has accepted and all that are in
// sync in it (rule 6); false while there is none: then the master serves nobody (rule 4).
func (l *Leader) InForce() (Roster, bool) {
	return l.list[0].Roster, l.inForce(&l.list[0])
}

func (l *Leader) inForce(p *proposal) bool {
	return (p.hasMajority(p.accepted) || l.unanimous(p)) && within(p.InSync, p.accepted)
}

// unanimous reports whether all voters have accepted a roster but those whose lives are over, by each
// roster that may be in force. No majority is needed then: a rival would need the promise of one of them.
func (l *Leader) unanimous(p *proposal) bool {
	return len(l.gone) > 0 && l.hasLiving(p.accepted)
}

func (l *Leader) living(r *Roster) []Server { return minus(r.Voters(), l.gone) }

// Enough counts the voters of a roster among some servers, and how many are needed for it.
func (l *Leader) Enough(r *Roster, some []Server) (have, need int) {
	living := l.living(r)
	if len(l.gone) > 0 && within(living, some) && l.hasLiving(some) {
		return len(living), len(living)
	}
	return r.Majority(some)
}

// hasLiving reports whether some are all voters, by each roster that may be in force, whose lives are not over.
func (l *Leader) hasLiving(some []Server) bool {
	return !slices.ContainsFunc(l.list, func(p proposal) bool { return !within(l.living(&p.Roster), some) })
}

// Gone notes that the life of a server has ended: it came back as another one.
func (l *Leader) Gone(s Server) {
	if !slices.Contains(l.gone, s) {
		l.gone = append(l.gone, s)
		l.settle()
	}
}

// Back notes that a life goes on after all: people put its data directory back.
func (l *Leader) Back(s Server) {
	l.gone = slices.DeleteFunc(l.gone, func(o Server) bool { return o == s })
}

// Accepted notes that a server has accepted one of the epoch's rosters durably.
func (l *Leader) Accepted(by Server, number uint64) {
	for i := range l.list {
		if p := &l.list[i]; p.Number == number && !slices.Contains(p.accepted, by) {
			p.accepted = append(p.accepted, by)
		}
	}
	l.settle()
}

// settle forgets the rosters before the newest one in force.
func (l *Leader) settle() {
	for i := len(l.list) - 1; i > 0; i-- {
		if l.inForce(&l.list[i]) {
			l.list = slices.Clone(l.list[i:])
			return
		}
	}
}

// Propose gives the next roster: the newest one with what next has changed of members, in-sync set
// and options. has reports whether a server has acknowledged all that is committed. The master accepts
// the roster durably itself, then calls Accepted for itself, and tells the others. It need not wait for
// the one before, so that who falls silent can be left out.
func (l *Leader) Propose(next Roster, has func(Server) bool) (Roster, error) {
	r := l.Newest()
	old := r.Voters()
	for _, s := range minus(next.InSync, r.InSync) {
		if !has(s) {
			return Roster{}, ErrBehind
		}
	}
	r.Number++
	r.Members, r.InSync, r.Options = slices.Clone(next.Members), slices.Clone(next.InSync), next.Options
	if !slices.Contains(r.InSync, l.self) {
		return Roster{}, ErrMaster
	}
	if len(r.Forks) > forksKept && l.agreed() {
		r.Forks = r.Forks[len(r.Forks)-forksKept:]
	}
	voters := r.Voters()
	if !within(r.InSync, voters) {
		return Roster{}, ErrNoVote
	}
	switch changed := len(minus(voters, old)) + len(minus(old, voters)); {
	case changed > 1:
		return Roster{}, ErrOneAtATime
	case changed > 0 && !l.Settled():
		return Roster{}, ErrPending
	}
	l.list = append(l.list, proposal{Roster: r})
	return r, nil
}

// forksKept is how many forks stay when all members have agreed on them. One would do for these, but a
// server that was removed meanwhile and is added again looks for the first one that it lacks.
const forksKept = 16

// agreed reports whether every member has accepted the roster in force: no two can part at a fork
// before the last one.
func (l *Leader) agreed() bool {
	return l.Settled() && !slices.ContainsFunc(l.list[0].Members, func(m Member) bool { return l.Lacks(m.Server) })
}

// Settled reports whether the newest roster is in force.
func (l *Leader) Settled() bool { return len(l.list) == 1 && l.inForce(&l.list[0]) }

// Lacks reports whether a server has not accepted the newest roster.
func (l *Leader) Lacks(s Server) bool { return !slices.Contains(l.list[len(l.list)-1].accepted, s) }

// WaitsFor is whose acknowledgements a write needs (rule 5): the servers in sync by the roster in
// force and by all that were proposed since.
func (l *Leader) WaitsFor() []Server {
	var all []Server
	for s := range l.awaited {
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all
}

// awaited yields the servers of WaitsFor, some repeatedly. It allocates nothing: Durable runs for every event.
func (l *Leader) awaited(yield func(Server) bool) {
	for i := range l.list {
		for _, s := range l.list[i].InSync {
			if !yield(s) {
				return
			}
		}
	}
}

// Durable is the number up to which all have the epoch's history that a write waits for. It is
// committed when the master serves.
func (l *Leader) Durable(acknowledged func(Server) record.Seq) record.Seq {
	least := acknowledged(l.self)
	for s := range l.awaited {
		least = min(least, acknowledged(s))
	}
	return least
}

// Package fair divides a counted limit among teams, by one rule: a team gets more only while it holds less than is
// still free. So one team gets half of the limit, a second team half of the rest, and nobody needs to know how many
// teams there are. A full log drops the entries of the team that has the most.
//
// The team "" stands for the admins and for the volumes outside the projects. Only the limit itself holds for it.
package fair

import (
	"fmt"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Limit is a counted limit.
type Limit struct {
	Max  int
	What string // what it counts, as in "NBD connections of this server"
}

// Check returns an *Error if a team that holds own, of all that are taken, may have no more.
func (l Limit) Check(team string, own, all int) error {
	if team == "" || own == 0 || own < l.Max-all {
		return nil
	}
	return &Error{l, team, own}
}

// Error is the refusal of a team that has used up its share. It says nothing about other teams.
type Error struct {
	limit Limit
	team  string
	own   int
}

func (e *Error) Error() string {
	return fmt.Sprintf("project %s has %d of the %d %s, and must leave the rest to others", e.team, e.own, e.limit.Max, e.limit.What)
}

// FaultKind implements fault.Carrier. The share grows again when others give something back.
func (*Error) FaultKind() fault.Kind { return fault.Kind{Cause: client.CauseUnavailable} }

// Tally counts what each team holds. The zero value is empty.
type Tally struct {
	of  map[string]int
	all int
}

// Add adds n, which may be negative, to the count of a team.
func (t *Tally) Add(team string, n int) {
	if t.of == nil {
		t.of = map[string]int{}
	}
	t.all += n
	t.of[team] += n
	if t.of[team] == 0 {
		delete(t.of, team)
	}
}

// Of returns the count of a team.
func (t *Tally) Of(team string) int { return t.of[team] }

// All returns what all teams hold together.
func (t *Tally) All() int { return t.all }

// Check is Limit.Check for these counts.
func (t *Tally) Check(l Limit, team string) error { return l.Check(team, t.of[team], t.all) }

// Largest returns the team that holds the most. A full log drops that team's oldest entry.
func (t *Tally) Largest() (team string) {
	for other, n := range t.of {
		if most := t.of[team]; n > most || n == most && other > team {
			team = other
		}
	}
	return team
}

// Pool is a Tally for concurrent use. Its owner enforces the limit itself.
type Pool struct {
	mu    sync.Mutex
	tally Tally
}

// Take counts one more for a team until release is called, or returns an *Error.
func (p *Pool) Take(l Limit, team string) (release func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.tally.Check(l, team); err != nil {
		return nil, err
	}
	p.tally.Add(team, 1)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.tally.Add(team, -1)
	}, nil
}

package roster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: promises. Does: finds the newest roster among them, and whether the candidate may
// lead by it. Goes to: leader.go, with the first roster of the new epoch.

// ErrNotInSync is why a server that lacks committed records, or may, does not lead (rule 3).
var ErrNotInSync = errors.New("not in sync")

// ErrLeased means that an older master may still serve reads under the candidate's lease (rule R10).
var ErrLeased = errors.New("the lease to the old master has not expired")

// MajorityError says how many voters of the newest roster have promised, and how many must.
type MajorityError struct{ Have, Need int }

func (e *MajorityError) Error() string {
	return fmt.Sprintf("%d of the voters answer, %d are needed", e.Have, e.Need)
}

// Candidacy gathers the promises of an epoch.
type Candidacy struct {
	epoch    record.Epoch
	self     Server
	newest   Roster
	promised []Server
}

// Stand begins with the candidate's own promise, which is durable already.
func Stand(e record.Epoch, self Server, own Roster) *Candidacy {
	return &Candidacy{epoch: e, self: self, newest: own, promised: []Server{self}}
}

// Hear takes in another server's promise, with the roster that it has accepted.
func (c *Candidacy) Hear(by Server, accepted Roster) {
	if accepted.Compare(&c.newest) > 0 {
		c.newest = accepted
	}
	if !slices.Contains(c.promised, by) {
		c.promised = append(c.promised, by)
	}
}

// Newest is the newest roster that was heard of.
func (c *Candidacy) Newest() *Roster { return &c.newest }

// Votes counts the voters of the newest roster that have promised, and how many are needed.
func (c *Candidacy) Votes() (have, need int) {
	return c.newest.Majority(c.promised)
}

// Begin gives the first roster of the epoch: the newest one that was heard of, and in sync those
// who promised. They must be a majority of its voters (rules 2 to 4).
//
// leased is true while a lease that the candidate granted is running. Only its own lease matters: it was in
// sync with the old master, which serves no read without it.
func (c *Candidacy) Begin(leased bool) (Roster, error) {
	if leased {
		return Roster{}, ErrLeased
	}
	r := c.newest
	if have, need := r.Majority(c.promised); have < need {
		return Roster{}, &MajorityError{have, need}
	}
	if !slices.Contains(r.InSync, c.self) {
		return Roster{}, ErrNotInSync
	}
	r.Epoch, r.Number = c.epoch, 1
	r.InSync = slices.DeleteFunc(slices.Clone(r.InSync), func(s Server) bool { return !slices.Contains(c.promised, s) })
	if !slices.Contains(r.InSync, c.self) {
		r.InSync = append(slices.Clone(r.InSync), c.self)
	}
	return r, nil
}

// Force gives the roster by which people let one server lead alone, whatever the others know
// (rule 8). It is in sync by own, or people accept a loss. id is random. The other members stay, without a vote until they have followed.
func Force(e record.Epoch, self Server, own Roster, id uint64) Roster {
	r := own
	r.Epoch, r.Number = e, 1
	r.Members, r.InSync = nil, []Server{self}
	for _, m := range own.Members {
		if m.ID == self.ID {
			m = Member{self, Copy, true}
		} else {
			m.Votes = false
		}
		r.Members = append(r.Members, m)
	}
	r.Forks = append(slices.Clone(own.Forks), Fork{id, self, own.Epoch, own.Number})
	if len(r.Forks) > ForksMax { // whoever has no newer one finds a split brain, and asks people
		r.Forks = slices.Delete(r.Forks, ForksMax/2, ForksMax/2+1)
	}
	return r
}

// ForksMax bounds the forks of a roster. Most go when all members have accepted one.
const ForksMax = 256

package roster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: promises. Does: finds the newest roster among them and decides whether it allows the candidate
// to lead. Goes to: leader.go, with the first roster of the new epoch.

// ErrNotInSync means that the candidate may lack committed records and must not lead (rule R3).
var ErrNotInSync = errors.New("not in sync")

// ErrLeased means that an older master may still serve reads under the candidate's lease (rule R10).
var ErrLeased = errors.New("the lease to the old master (its right to serve reads alone) has not expired")

// MajorityError reports how many voters of the newest roster have promised and how many are needed.
type MajorityError struct{ Have, Need int }

func (e *MajorityError) Error() string {
	return fmt.Sprintf("%d of the voters answer, %d are needed", e.Have, e.Need)
}

// Candidacy gathers the promises (votes) that a candidate receives for its epoch.
type Candidacy struct {
	epoch record.Epoch // Invariant: epoch.Server is self.
	self  Server
	// newest is the newest roster among the promises.
	// Invariant: newest.Epoch <= epoch.
	newest Roster
	// promised lists the servers that have promised.
	// Invariant: the first is self, and each appears once.
	promised []Server
}

// Stand starts a candidacy with the candidate's own promise, which must be durable before Begin.
func Stand(e record.Epoch, self Server, own Roster) *Candidacy {
	return &Candidacy{epoch: e, self: self, newest: own, promised: []Server{self}}
}

// Add counts another server's promise, which carries the roster that server has accepted.
func (c *Candidacy) Add(by Server, accepted Roster) {
	if accepted.Compare(&c.newest) > 0 {
		c.newest = accepted
	}
	if !slices.Contains(c.promised, by) {
		c.promised = append(c.promised, by)
	}
}

// Newest returns the newest roster among the promises.
func (c *Candidacy) Newest() *Roster { return &c.newest }

// Votes counts the voters of the newest roster that have promised, and how many are needed.
func (c *Candidacy) Votes() (have, need int) {
	return c.newest.Majority(c.promised)
}

// Begin returns the epoch's first roster: the newest known roster, with its in-sync set reduced to the
// servers that promised. It requires promises from a majority of that roster's voters (rules R2 to R4).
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
	r.Epoch = c.epoch
	r.Number = 1
	r.InSync = slices.DeleteFunc(slices.Clone(r.InSync), func(s Server) bool { return !slices.Contains(c.promised, s) })
	if !slices.Contains(r.InSync, c.self) {
		r.InSync = append(slices.Clone(r.InSync), c.self)
	}
	return r, nil
}

// Force returns a roster in which self leads alone, regardless of the other servers (rule R8). Either self is
// in sync according to own, or the operator accepts data loss. id must be random. The other members remain,
// but have no vote until they follow.
func Force(e record.Epoch, self Server, own Roster, id uint64) Roster {
	r := own
	r.Epoch = e
	r.Number = 1
	r.Members = nil
	r.InSync = []Server{self}
	r.Move = Move{} // cancel any move, because the member that was to leave may hold writes that self lacks
	for _, m := range own.Members {
		if m.ID == self.ID {
			m = Member{self, Copy, true}
		} else {
			m.Votes = false
		}
		r.Members = append(r.Members, m)
	}
	r.Forks = append(slices.Clone(own.Forks), Fork{id, self, own.Epoch, own.Number})
	if len(r.Forks) > ForksMax { // Drop a fork from the middle. A server that needs the dropped fork reports a split brain.
		r.Forks = slices.Delete(r.Forks, ForksMax/2, ForksMax/2+1)
	}
	return r
}

// ForksMax bounds the forks (forced promotions) that a roster lists. Most forks are pruned once all members have
// accepted the same roster.
const ForksMax = 256

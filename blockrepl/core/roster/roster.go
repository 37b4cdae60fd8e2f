// Package roster decides which server leads a volume and which servers must acknowledge a write. A volume has
// one roster. Its servers keep it as a register that changes only when a majority of the voters accepts the
// change: single-decree Paxos over one value, as in CASPaxos. There is no second log.
//
// # Promise
//
// Every later master holds each committed record, at the same number. If the operator forces a server to lead
// alone, this holds on each side of the fork, and a server that may have taken part in a commit never changes
// sides automatically.
//
// # What it does not do
//
// The package has no clock, network or disk, and knows nothing about journals. The caller stores a [Register]
// before replying, compares journals, appends an epoch record before serving, takes a new epoch at
// each start, and tracks read leases.
//
// # The walk of a takeover
//
//	register.go   every server: Promise an epoch, Accept a roster   R1, R5, R8
//	candidacy.go  the candidate: collect promises, then Begin       R2, R3, R4, R10
//	leader.go     the master: Propose rosters, compute the commit   R4, R5, R6, R7
//	edit.go       the changes that a master can propose
//	move.go       replacing a member, step by step
//
// The code cites each rule where it enforces it, and the tests break each rule once. Rules M1 to M14 are in
// ../replica/README.md.
//
// # Rules
//
//   - R1. A server accepts a roster that is newer than its own, unless it has promised a newer epoch.
//     Accepting a roster also promises its epoch.
//   - R2. A candidate adopts the newest roster among the promises, and needs a majority of that roster's voters.
//   - R3. Only a server that is in sync in that roster may lead.
//   - R4. A new epoch's in-sync set is the old one reduced to the servers that promised. The master serves once
//     that roster is in force and a record of the epoch is committed. A restarted master takes a new epoch.
//   - R5. A server accepts records only from the epoch of its accepted roster. A record is committed once it is
//     durable on the in-sync sets of the roster in force and of every later proposal.
//   - R6. A roster is in force once a majority of its voters and its whole in-sync set have accepted it. A server
//     joins the in-sync set only if it holds every committed record.
//   - R7. Voters are added and removed one at a time.
//   - R8. The operator may force a server to lead alone, which creates a fork. Others follow it automatically only
//     if nothing is lost: an in-sync server judges by its journal, any other by the last in-sync set it accepted.
//   - R9. A server that has lost its disk or any of its data counts as a different server.
//   - R10. A server begins no epoch of its own while a lease that it granted is running.
package roster

import (
	"cmp"
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Server is one incarnation of a server. A server that loses its data directory returns as a different
// Server, and its earlier promises and acknowledgements do not carry over (rule R9).
type Server struct {
	ID          record.ServerID
	Incarnation record.Incarnation
}

// Role is a member's function in the volume. Zero is invalid.
type Role uint8

// The roles.
const (
	Copy    Role = 1 // holds the volume, and votes
	Witness Role = 2 // votes, and holds no data
	Async   Role = 3 // holds the volume, neither votes nor is waited for
)

// Member is a server that the roster names.
type Member struct {
	Server
	Role Role // Invariant: it is Copy, Witness or Async.
	// Votes is true if the member counts toward a majority. A member that is new, or was excluded by a
	// fork, gains its vote once it follows the master.
	// Invariant: it is false for an asynchronous copy.
	Votes bool
}

// Fork records a roster that was forced without a majority.
type Fork struct {
	ID     uint64 // random
	Server Server // the server that was forced to lead
	// Epoch and Number identify the roster that Server had accepted, and in which it was in sync.
	Epoch  record.Epoch
	Number uint64
}

// Roster is the value of the register. Its slices are never modified in place, so copying the struct copies
// the roster. The zero value means that no roster is known.
type Roster struct {
	Epoch record.Epoch // the epoch of the master that wrote this roster
	// Number counts the rosters within the epoch, from 1.
	// Invariant: it is 0 exactly if Epoch is zero.
	Number uint64
	// Members lists the volume's servers.
	// Invariant: it ascends by ID.
	Members []Member
	// InSync lists the servers that hold every committed record. Writes wait for them.
	// Invariant: each is a voting copy among Members, in the same incarnation, and appears once.
	// Invariant: the server of Epoch is one of them.
	InSync []Server
	// Forks lists the forced rosters, oldest first.
	// Invariant: there are at most ForksMax.
	Forks []Fork
	// Overruled is the epoch through which the operator has abandoned all rosters, by resolving a split brain
	// or accepting data loss.
	// Invariant: Overruled <= Epoch.
	Overruled record.Epoch
	Options
	Healing `json:"Healing,omitzero"`
}

// Options are the operator's settings for the volume.
type Options struct {
	OnDegraded OnDegraded
	Keep       int64    // bytes of records that are kept for servers that are away
	Settings   Settings `json:",omitempty"`
}

// Master returns the server that leads under this roster.
func (r *Roster) Master() record.ServerID { return r.Epoch.Server }

// Member looks up a member by ID, in any incarnation.
func (r *Roster) Member(id record.ServerID) (Member, bool) {
	for _, m := range r.Members {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
}

// Members returns the initial member list of a volume. Incarnations are set later, when the servers connect.
func Members(role Role, list ...record.ServerID) []Member {
	out := make([]Member, len(list))
	for i, id := range list {
		out[i] = Member{Server: Server{ID: id}, Role: role}
	}
	return out
}

// CanFound reports whether a volume may be created without some of its members. The others must include a copy,
// and be a majority of the copies and witnesses.
func CanFound(members []Member, absent []record.ServerID) bool {
	voters := 0
	present := 0
	copies := 0
	for _, m := range members {
		if m.Role == Async {
			continue
		}
		voters++
		if slices.Contains(absent, m.ID) {
			continue
		}
		present++
		if m.Role == Copy {
			copies++
		}
	}
	return copies > 0 && present > voters/2
}

// MemberIDs returns the IDs of all members.
func (r *Roster) MemberIDs() []record.ServerID {
	list := make([]record.ServerID, len(r.Members))
	for i, m := range r.Members {
		list[i] = m.ID
	}
	return list
}

// Copies returns the members that hold data.
func (r *Roster) Copies() (ids []record.ServerID) {
	for _, m := range r.Members {
		if m.Role != Witness {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// Synced looks up an in-sync server by ID.
func (r *Roster) Synced(id record.ServerID) (Server, bool) {
	for _, s := range r.InSync {
		if s.ID == id {
			return s, true
		}
	}
	return Server{}, false
}

// HasInSync reports whether any incarnation of a server is in sync.
func (r *Roster) HasInSync(id record.ServerID) bool {
	_, ok := r.Synced(id)
	return ok
}

// OutOfSync returns the copies outside the in-sync set, not counting asynchronous ones.
func (r *Roster) OutOfSync() (list []record.ServerID) {
	for _, m := range r.Members {
		if m.Role == Copy && !r.HasInSync(m.ID) {
			list = append(list, m.ID)
		}
	}
	return list
}

// IDs returns the IDs of the servers.
func IDs(list []Server) []record.ServerID {
	ids := make([]record.ServerID, len(list))
	for i, s := range list {
		ids[i] = s.ID
	}
	return ids
}

// IsZero reports whether no roster is known.
func (r *Roster) IsZero() bool { return r.Number == 0 }

// Compare orders rosters: by epoch, then by number.
func (r *Roster) Compare(o *Roster) int {
	return cmp.Or(r.Epoch.Compare(o.Epoch), cmp.Compare(r.Number, o.Number))
}

// Voters returns the members that vote.
func (r *Roster) Voters() []Server {
	var list []Server
	for _, m := range r.Members {
		if m.Votes {
			list = append(list, m.Server)
		}
	}
	return list
}

// Majority returns how many of the given servers vote, and how many votes make a majority.
func (r *Roster) Majority(some []Server) (have, need int) {
	voters := 0
	for i := range r.Members {
		if m := &r.Members[i]; m.Votes {
			voters++
			if slices.ContainsFunc(some, m.is) {
				have++
			}
		}
	}
	return have, voters/2 + 1
}

// is reports whether o is this server. A zero incarnation matches any, because the first release stored none
// for out-of-sync servers.
func (s Server) is(o Server) bool { return s == o || s.ID == o.ID && s.Incarnation.IsZero() }

func (r *Roster) hasMajority(some []Server) bool {
	have, need := r.Majority(some)
	return have >= need
}

// minus returns the servers of list that are not in other.
func minus(list, other []Server) []Server {
	return slices.DeleteFunc(slices.Clone(list), func(s Server) bool { return slices.Contains(other, s) })
}

// within reports whether all of list are in other.
func within(list, other []Server) bool {
	return !slices.ContainsFunc(list, func(s Server) bool { return !slices.Contains(other, s) })
}

package transfer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: poll.go and leave.go. Does: decides from the servers' reports which snapshots to fetch, which are lost,
// and which moves must wait. This file is pure.

// pollResult holds the reports of the servers that answered, this one included.
type pollResult struct {
	self      record.ServerID
	roster    *roster.Roster
	floor     record.Seq // this server had applied no higher record number when the poll began
	reports   map[record.ServerID]*Report
	peers     []replica.PeerStatus
	exhausted exhausted
	// unread lists the former copies that may have any snapshot, even one that counts as lost: those that run without
	// their disks, and those that have just become copies again and have not answered.
	unread []record.ServerID
	// absent lists the former copies that do not answer, and are not retired. They may have any snapshot that does not
	// count as lost yet.
	absent []record.ServerID
}

func (s *pollResult) own() *Report { return s.reports[s.self] }

// formerCopies returns the servers that may have been copies: the evicted ones, and the witnesses.
func (s *pollResult) formerCopies() []record.ServerID {
	return slices.Concat(s.roster.Evicted, roster.Without(s.roster.MemberIDs(), s.roster.Copies()...))
}

// current reports whether r is up to date, and so reflects every removal of a snapshot that this server has seen.
func (s *pollResult) current(r *Report) bool {
	return r.Epoch == s.own().Epoch && r.Applied >= s.floor && !r.Resyncing
}

func find(list []snapshot.Snapshot, b snapshot.Snapshot) (snapshot.Snapshot, bool) {
	i, ok := slices.BinarySearchFunc(list, b.Seq, func(o snapshot.Snapshot, seq record.Seq) int { return cmp.Compare(o.Seq, seq) })
	if !ok || !list[i].Same(b) {
		return snapshot.Snapshot{}, false
	}
	return list[i], true
}

// has reports whether the reporting server has the content of snapshot b. If intact is set, a damaged content does not
// count.
func (r *Report) has(b snapshot.Snapshot, intact bool) bool {
	if r == nil {
		return false
	}
	found, ok := find(r.Have, b)
	return ok && !(intact && found.Damaged)
}

// lists reports whether the reporting server knows of snapshot b, with or without its content.
func (r *Report) lists(b snapshot.Snapshot) bool {
	_, missing := find(r.Missing, b)
	return missing || r.has(b, false)
}

// holders returns the servers that have b, the best source first: intact, up to date, and not the master.
func (s *pollResult) holders(b snapshot.Snapshot) []record.ServerID {
	rank := func(id record.ServerID) (n int) {
		r := s.reports[id]
		for _, worse := range []bool{!r.has(b, true), !s.current(r), id == s.roster.Master()} {
			n *= 2
			if worse {
				n++
			}
		}
		return n
	}
	list := slices.DeleteFunc(slices.Collect(maps.Keys(s.reports)), func(id record.ServerID) bool { return !s.reports[id].has(b, false) })
	slices.SortFunc(list, func(a, b record.ServerID) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Compare(b)) })
	return list
}

// holderOf describes server id, which has b.
func (s *pollResult) holderOf(id record.ServerID, b snapshot.Snapshot) holder {
	return holder{id, b.Seq, s.reports[id].has(b, true), s.current(s.reports[id])}
}

// isSource reports whether server id may have blocks of b that this server lacks. A damaged snapshot counts, because
// its damage may lie in other blocks.
func (s *pollResult) isSource(id record.ServerID, b snapshot.Snapshot) bool {
	return id != s.self && s.reports[id].has(b, false) && (!b.Damaged || s.exhausted[s.holderOf(id, b)].IsZero())
}

// mayBuildOnDamage reports whether w may be stored on top of a newer snapshot that is damaged here. It may if no source
// could supply the blocks that it would inherit: w is damaged on all sources, and they have the newer snapshot too.
func (s *pollResult) mayBuildOnDamage(w *want) bool {
	own := s.own().Have
	next := slices.IndexFunc(own, func(b snapshot.Snapshot) bool { return b.Seq > w.Seq })
	return !slices.ContainsFunc(w.sources, func(h holder) bool { return h.intact || next >= 0 && !s.reports[h.id].has(own[next], false) })
}

// want is a snapshot that is missing or damaged here.
type want struct {
	snapshot.Snapshot
	fate
	sources  []holder
	found    bool // it has no sources, but a found image on this server has it
	onDamage bool // it may build on a damaged snapshot
	stale    bool // this server is the master, and sends records to none of the sources
}

// fate says where a wanted snapshot is, or why it has no source.
type fate struct {
	sole   record.ServerID   // its only source, or zero
	lost   bool              // every copy answered, and none has the snapshot
	unsure []record.ServerID // the servers that may have the snapshot, because they did not answer, lag, or may have applied its removal
	former bool              // all servers in unsure are former copies that do not answer
	beyond bool              // the snapshot is damaged here, and no server that answered can mend it
}

// wants returns the snapshots that this server should fetch, newest first.
func (s *pollResult) wants() (list []want) {
	own := s.own()
	for _, b := range slices.Concat(own.Have, own.Missing) {
		if own.has(b, true) {
			continue
		}
		w := want{Snapshot: b}
		for _, id := range s.holders(b) {
			if s.isSource(id, b) {
				w.sources = append(w.sources, s.holderOf(id, b))
			}
		}
		if len(w.sources) == 1 {
			w.sole = w.sources[0].id
		}
		if len(w.sources) > 0 {
			w.onDamage = s.mayBuildOnDamage(&w)
			w.stale = s.self == s.roster.Master() && !slices.ContainsFunc(w.sources, s.mayCatchUp)
		} else {
			w.beyond = b.Damaged
			w.unsure = s.unsure(b)
			w.former = len(w.unsure) > 0 && len(roster.Without(w.unsure, s.absent...)) == 0
			w.lost = !b.Damaged && len(w.unsure) == 0
		}
		list = append(list, w)
	}
	slices.SortFunc(list, func(a, b want) int { return cmp.Compare(b.Seq, a.Seq) })
	return list
}

// unsure returns the copies whose reports leave open whether b is lost: silent ones, those that have yet to take it,
// and those that may have applied its removal. It adds the former copies that cannot be read yet.
func (s *pollResult) unsure(b snapshot.Snapshot) []record.ServerID {
	own := s.own()
	return slices.DeleteFunc(slices.Concat(own.Copies, roster.Without(slices.Concat(s.unread, s.absent), own.Copies...)), func(id record.ServerID) bool {
		r := s.reports[id]
		if r == nil {
			return false
		}
		return id == s.self || r.Resyncing || r.lists(b) || r.Epoch == own.Epoch && r.Applied >= b.Seq && r.Applied <= own.Applied
	})
}

// awaitsDisk reports whether a member or a former copy runs, but its journal or image has failed.
func (s *pollResult) awaitsDisk() bool {
	return len(s.unread) > 0 || slices.ContainsFunc(s.peers, func(p replica.PeerStatus) bool { return p.Failed })
}

// silent returns those of servers that have sent no report.
func (s *pollResult) silent(servers []record.ServerID) []record.ServerID {
	return slices.DeleteFunc(slices.Clone(servers), func(id record.ServerID) bool { return s.reports[id] != nil })
}

// mayCatchUp reports whether h may still get the records that it lacks.
func (s *pollResult) mayCatchUp(h holder) bool {
	return slices.ContainsFunc(s.peers, func(p replica.PeerStatus) bool { return p.Server == h.id && p.Role != roster.Witness && !isSpared(p) })
}

// moveEnds reports whether a planned move has only the removal of its old member left.
func (s *pollResult) moveEnds() bool {
	return s.roster.Move.Planned() && s.roster.HasInSync(s.roster.Move.To)
}

// moveWait says why a move does not end yet. next is set if the operator must act.
type moveWait struct{ why, next string }

// moveWait says which snapshots keep a planned move from ending. It returns the zero value once the new member has
// every snapshot that another copy has. If the new member's fetch is stuck while another member is out of sync, only
// the snapshots that the old member alone has count.
func (s *pollResult) moveWait() moveWait {
	from := s.roster.Move.From
	to := s.roster.Move.To
	for _, id := range []record.ServerID{to, from} {
		if r := s.reports[id]; s.roster.HasInSync(id) && (r == nil || !s.current(r)) {
			return moveWait{why: fmt.Sprintf("%s has not listed its snapshots yet", id)}
		}
	}
	r := s.reports[to]
	if r.Inheriting {
		return moveWait{why: fmt.Sprintf("%s is still fetching the checksums of lost blocks", to)}
	}
	lacked := s.lackedBy(r)
	// A move in progress keeps other members from being healed. So if one needs healing, the move must not wait for a
	// stuck fetch, unless a snapshot would be lost.
	urgent := r.Stuck != "" && slices.ContainsFunc(s.roster.OutOfSync(), func(id record.ServerID) bool { return id != from })
	lacked = slices.DeleteFunc(lacked, func(b snapshot.Snapshot) bool { return urgent && !s.onlyOn(from, b) })
	if len(lacked) == 0 {
		return moveWait{}
	}
	what := names(lacked)
	if r.Stuck != "" {
		return moveWait{fmt.Sprintf("%s cannot fetch %s: %s", to, what, r.Stuck), fmt.Sprintf("repair the cause on %s, or remove snapshots that you no longer need", to)}
	}
	return moveWait{why: fmt.Sprintf("%s is still fetching %s", to, what)}
}

// lackedBy returns the snapshots that another copy has and r's server lacks, or has intact while they are damaged on
// r's server, oldest first. It omits those whose records r's server has yet to apply, because it will take them by
// itself.
func (s *pollResult) lackedBy(r *Report) []snapshot.Snapshot {
	lacked := map[record.Seq]snapshot.Snapshot{}
	for _, id := range s.own().Copies {
		if other := s.reports[id]; other != nil {
			for _, b := range other.Have {
				if b.Seq <= r.Applied && !r.has(b, !b.Damaged) && (s.current(other) || s.own().lists(b)) {
					lacked[b.Seq] = b
				}
			}
		}
	}
	return slices.SortedFunc(maps.Values(lacked), func(a, b snapshot.Snapshot) int { return cmp.Compare(a.Seq, b.Seq) })
}

// onlyOn reports whether server id is the only one that answered and has snapshot b, or the only one that has it
// intact.
func (s *pollResult) onlyOn(id record.ServerID, b snapshot.Snapshot) bool {
	intact := s.reports[id].has(b, true)
	return s.reports[id].has(b, false) && !slices.ContainsFunc(s.holders(b), func(o record.ServerID) bool { return o != id && s.reports[o].has(b, intact) })
}

// lostWithout returns the snapshots that no remaining copy is known to have if server id leaves. If id did not answer,
// it returns the snapshots that id may have, and that no server which answered has intact.
func (s *pollResult) lostWithout(id record.ServerID) []snapshot.Snapshot {
	r := s.reports[id]
	if r == nil {
		return slices.DeleteFunc(slices.Concat(s.own().Have, s.own().Missing), func(b snapshot.Snapshot) bool {
			return b.Lost || slices.ContainsFunc(s.holders(b), func(o record.ServerID) bool { return s.reports[o].has(b, true) })
		})
	}
	return slices.DeleteFunc(slices.Clone(r.Have), func(b snapshot.Snapshot) bool {
		return !s.onlyOn(id, b) || !s.current(r) && !s.own().lists(b) && !s.own().ListUnknown
	})
}

// neededHere returns the snapshots that this former copy has, and that a member lists but no member has intact.
// A snapshot that is damaged here too is needed only until one member has taken the blocks that it lacked.
func (s *pollResult) neededHere() []snapshot.Snapshot {
	return slices.DeleteFunc(slices.Clone(s.own().Have), func(b snapshot.Snapshot) bool {
		listed := slices.ContainsFunc(s.members(), func(id record.ServerID) bool { return s.reports[id].lists(b) })
		held := slices.ContainsFunc(s.members(), func(id record.ServerID) bool {
			r := s.reports[id]
			return r.has(b, !b.Damaged) && !slices.Contains(r.Untried[b.Seq], s.self)
		})
		return !listed || held
	})
}

// lackedByMembers returns the snapshots that a member lists, but whose content no server that answered has.
func (s *pollResult) lackedByMembers() (lacked []snapshot.Snapshot) {
	for _, id := range s.members() {
		for _, b := range s.reports[id].Missing {
			if len(s.holders(b)) == 0 && !slices.ContainsFunc(lacked, b.Same) {
				lacked = append(lacked, b)
			}
		}
	}
	return lacked
}

// members returns the other servers that answered, and whose roster (membership) has them as a copy but no longer this
// server. It leaves out those that are being resynced, because they report no list.
func (s *pollResult) members() []record.ServerID {
	return slices.DeleteFunc(slices.Collect(maps.Keys(s.reports)), func(id record.ServerID) bool {
		r := s.reports[id]
		return id == s.self || r.Resyncing || !slices.Contains(r.Copies, id) || slices.Contains(r.Copies, s.self)
	})
}

// namesMax bounds the snapshots that a message names.
const namesMax = 3

// names returns "snapshot a", "snapshots a, b", or "snapshots a, b, c and 7 more".
func names(list []snapshot.Snapshot) string {
	if len(list) == 1 {
		return "snapshot " + list[0].Name
	}
	var all []string
	for _, b := range list {
		all = append(all, b.Name)
	}
	return "snapshots " + units.Some(all, namesMax)
}

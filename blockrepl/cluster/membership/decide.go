package membership

import (
	"reflect"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// addresses returns the addresses at which the cluster's servers are dialled. A server that has moved also appears with
// the address of its [[server]] section, because either may be outdated.
func addresses(entries []directory.Server, sections []peer.ServerAddr) (list []peer.ServerAddr) {
	for _, e := range entries {
		if e.State == directory.Retired {
			continue
		}
		section := addrIn(sections, e.ID)
		if e.Addr != "" && e.Addr != section && (e.Term > 0 || section == "") {
			list = append(list, peer.ServerAddr{ID: e.ID, Addr: e.Addr})
		}
		if section != "" {
			list = append(list, peer.ServerAddr{ID: e.ID, Addr: section})
		}
	}
	return list
}

// addrIn returns a server's first address in a list, or "".
func addrIn(list []peer.ServerAddr, id record.ServerID) string {
	if i := slices.IndexFunc(list, func(a peer.ServerAddr) bool { return a.ID == id }); i >= 0 {
		return list[i].Addr
	}
	return ""
}

// announcement returns the profile with which a server corrects its own directory entry e, and whether a correction is
// due. moved says that its address has just changed. A new server waits until it has fetched the directory from a
// majority (merged), because its announcement gives it a vote.
func announcement(e directory.Server, own directory.Profile, moved, merged bool) (directory.Profile, bool) {
	if e.State == directory.Retired || e.Awaited() && !merged {
		return own, false
	}
	own.Term = e.Term
	own.Version = e.Version
	if e.Version > 0 && reflect.DeepEqual(own, e.Profile) {
		return own, false
	}
	own.Version++
	if own.Addr != e.Addr && (moved || e.Term > 0) {
		own.Term++
	}
	return own, true
}

// joined returns the directory entry that gives id to a new machine. A machine that replaces a server keeps that
// server's vote and location until it announces its own profile. The register sets the versions of the entry's parts.
func joined(e directory.Server, id record.ServerID, addr string) directory.Server {
	if e.ID.IsZero() || e.State == directory.Retired {
		e.State = directory.Invited
		e.Profile = directory.Profile{}
		e.Cordon = directory.Cordon{} // a cordon that raced the retirement was meant for the old machine
	} else if !e.Awaited() {
		e.State = directory.Active
	}
	e.ID = id
	e.Change++
	e.Version = 0
	e.Addr = addr
	e.Incarnation = record.Incarnation{}
	e.Draining = false
	return e
}

func retired(e directory.Server) directory.Server {
	e.Change++
	e.State = directory.Retired
	e.Cordon = directory.Cordon{} // the id may go to another machine
	return e
}

// Lacks reports whether a member has come back with a different data directory, and so lacks the volume's data (rule
// N5). The volume's roster names the new data directory once its copy has caught up, except for an asynchronous copy.
func Lacks(m directory.Seat, now record.Incarnation) bool {
	const fixed = 8 // compare only the first bytes; the others change when a server loses records (saved.Hard.Incarnation)
	return m.Role != roster.Async && !m.Incarnation.IsZero() && !now.IsZero() && [fixed]byte(m.Incarnation[:]) != [fixed]byte(now[:])
}

// Lost returns, for each server that came back empty, the names of the living volumes that it still lacks.
func Lost(t *directory.Metadata) map[record.ServerID][]string {
	lost := map[record.ServerID][]string{}
	incarnations := map[record.ServerID]record.Incarnation{}
	for _, e := range t.Servers() {
		incarnations[e.ID] = e.Incarnation
	}
	lacks := func(m directory.Seat) bool { return Lacks(m, incarnations[m.ID]) }
	for _, v := range t.VolumesWhere(func(v *directory.Volume) bool {
		return v.State == directory.Living && slices.ContainsFunc(v.Members, lacks)
	}) {
		for _, m := range v.Members {
			if lacks(m) {
				lost[m.ID] = append(lost[m.ID], v.Name)
			}
		}
	}
	return lost
}

// SectionVerdict says whether a [[volume]] section may create a volume that this server has never had (rule N8).
type SectionVerdict struct {
	// Await lists the servers that may have the volume, or know of it. The section creates the volume only once this
	// list is empty.
	Await []record.ServerID
	// Spent is set if the volume was removed or renamed, so that the section must not create it again.
	Spent bool
}

// judgeSection decides whether the [[volume]] section of that name may create its volume. unheard lists the servers
// whose directories this server must fetch first.
func judgeSection(t *directory.Metadata, name string, self record.ServerID, own record.Incarnation, unheard []record.ServerID) SectionVerdict {
	if holders := t.Holders(name); len(holders) > 0 {
		return SectionVerdict{Await: holders[0].MemberIDs()}
	}
	v, had := t.Former(name)
	lost := func(m directory.Seat) bool { return m.ID == self && Lacks(m, own) }
	switch {
	case had && v.State == directory.Living && len(v.Members) > 1 && slices.ContainsFunc(v.Members, lost):
		// The volume was renamed and this server lost its copy; the members send the data to the section's image.
		return SectionVerdict{Await: v.MemberIDs()}
	case had:
		return SectionVerdict{Await: []record.ServerID{self}, Spent: true}
	}
	return SectionVerdict{Await: unheard}
}

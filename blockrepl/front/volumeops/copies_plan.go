package volumeops

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: copies.go. Does: chooses the servers that get or lose a copy, without I/O. Goes to: copies.go.

// copiesPlan collects the changes of members that give a volume another number of copies.
type copiesPlan struct {
	roster    roster.Roster // as it is after the steps
	servers   []placement.Server
	request   placement.Request // what a copy needs
	hasWriter func(record.ServerID) bool
	rng       *rand.Rand
	steps     []client.MemberRequest
}

// reach plans the steps to that many copies. As in a new volume, two copies get a witness, and one copy has none.
// Asynchronous copies stay as they are.
func (p *copiesPlan) reach(copies int) error {
	for p.roster.Count(roster.Copy) < copies {
		id, err := p.newCopy()
		if err != nil {
			return err
		}
		p.appoint(id, roster.Copy)
	}
	for _, id := range p.members(roster.Witness) {
		if copies == 1 {
			p.appoint(id, 0)
		}
	}
	lacksWitness := func() bool { return copies == 2 && p.roster.Count(roster.Witness) == 0 }
	for p.roster.Count(roster.Copy) > copies {
		if p.roster.Count(roster.Copy) == copies+1 && lacksWitness() {
			p.appoint(p.leaver(), roster.Witness)
		} else {
			p.appoint(p.leaver(), 0)
		}
	}
	if _, witnesses := placement.Shape(p.servers, copies); witnesses > 0 && lacksWitness() {
		id, err := p.choose(p.servers, placement.Request{Apart: p.request.Apart, Witness: true}, p.roster.MemberIDs())
		if err != nil {
			return err
		}
		p.appoint(id, roster.Witness)
	}
	return nil
}

func (p *copiesPlan) appoint(id record.ServerID, role roster.Role) {
	p.roster = p.roster.Appoint(id, role)
	p.steps = append(p.steps, client.MemberRequest{Server: id.String(), Role: volume.RoleNames[role]})
}

func (p *copiesPlan) members(role roster.Role) (ids []record.ServerID) {
	for _, m := range p.roster.Members {
		if m.Role == role {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// newCopy returns the server for one more copy. A witness that fits comes first, because it keeps its vote while its
// copy is filled.
func (p *copiesPlan) newCopy() (record.ServerID, error) {
	all := p.roster.MemberIDs()
	members := slices.DeleteFunc(slices.Clone(p.servers), func(s placement.Server) bool { return !slices.Contains(roster.Strings(all), s.ID) })
	for _, witness := range p.members(roster.Witness) {
		if id, err := p.choose(members, p.request, roster.Without(all, witness)); err == nil {
			return id, nil
		}
	}
	return p.choose(p.servers, p.request, all)
}

// choose returns the best of the servers that are not among members.
func (p *copiesPlan) choose(servers []placement.Server, q placement.Request, members []record.ServerID) (record.ServerID, error) {
	q.Members = roster.Strings(members)
	id, err := placement.Choose(servers, q, p.rng)
	if err != nil {
		return record.ServerID{}, err
	}
	return record.ParseServerID(id)
}

// leaver returns the copy that the volume misses least, which is never the master's. It prefers a copy that is out of
// sync, then one whose server is away or takes no copies, then one that shares its zone, and then one without a writer.
func (p *copiesPlan) leaver() record.ServerID {
	copies := p.members(roster.Copy)
	server := func(id record.ServerID) *placement.Server {
		return cmp.Or(placement.Find(p.servers, id.String()), &placement.Server{Away: true})
	}
	merits := func(id record.ServerID) []bool {
		s := server(id)
		sameZone := func(other record.ServerID) bool {
			return server(other).Place[placement.Zone] == s.Place[placement.Zone]
		}
		return []bool{p.roster.HasInSync(id), !s.Away, s.Unfit == "", !slices.ContainsFunc(roster.Without(copies, id), sameZone), p.hasWriter(id)}
	}
	return slices.MinFunc(roster.Without(copies, p.roster.Master()), func(a, b record.ServerID) int {
		return cmp.Or(slices.CompareFunc(merits(a), merits(b), order.Flags), b.Compare(a))
	})
}

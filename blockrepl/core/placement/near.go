package placement

import (
	"math/rand/v2"
	"slices"
)

// Comes from: Initial, for a clone. Does: keeps each member on a server of the source while that server is no fuller than
// the others, because a copy there is made at once and shares its blocks. Goes to: the members of the clone.

// volumesSlack is the share by which a server of the source may have more volumes than another server, as a divisor.
const volumesSlack = 8

// chooseNear is Choose, but takes one of the request's near servers if it can, and if Request.Spread finds no better.
func chooseNear(servers []Server, q Request, rng *rand.Rand) (string, error) {
	near := q.NearCopies
	if q.Witness {
		near = q.NearWitnesses
	}
	if len(near) == 0 {
		return Choose(servers, q, rng)
	}
	isFar := func(s Server) bool { return !slices.Contains(near, s.ID) && !slices.Contains(q.Members, s.ID) }
	nearServers := slices.DeleteFunc(slices.Clone(servers), isFar)
	own, err := ranked(nearServers, &q, rng)
	if err != nil {
		return Choose(servers, q, rng)
	}
	if !q.Spread || q.Witness {
		return Choose(nearServers, q, rng)
	}
	all, _ := ranked(servers, &q, rng) // there is a server, since own has one
	if i := slices.IndexFunc(all, func(s *Server) bool { return isFar(*s) }); i >= 0 && q.prefers(all[i], own[0], servers) {
		return all[i].ID, nil
	}
	return own[0].ID, nil
}

// prefers reports whether a copy of a clone should go to other instead of near, which has the source. The source itself
// does not count against near, so a single clone stays with it.
func (q *Request) prefers(other, near *Server, servers []Server) bool {
	// The servers of the source are as far from each other as its owner wants, but not from those that replace some of them.
	replacements := slices.DeleteFunc(q.staying(servers), func(s *Server) bool { return slices.Contains(q.NearCopies, s.ID) })
	if closeness(near, replacements) > closeness(other, replacements) {
		return true
	}
	nearDisk, _ := q.diskOf(near) // both servers are eligible
	otherDisk, _ := q.diskOf(other)
	if nearDisk.with(-q.SizeBytes, -q.SizeBytes).fullness() > otherDisk.fullness()+1 {
		return true
	}
	// Clones that share their blocks fill no disk yet, so their number must count too.
	return near.Volumes-1 > other.Volumes+other.Volumes/volumesSlack && otherDisk.fullness() <= nearDisk.fullness()+1
}

package placement

import (
	"math/rand/v2"
	"slices"
)

// Comes from: Initial, for a clone. Does: keeps each member on a server of the source while that server is no fuller than
// the others, because a copy there is made at once and shares its blocks. Goes to: the members of the clone.

// volumesSlack is the tolerance for keeping a clone on a server of its source: that server may have 1/volumesSlack more
// volumes than another server.
const volumesSlack = 8

// chooseNear is like Choose, but prefers the request's near servers, which hold the source of a clone. It takes another
// server if no near server fits, or if Request.Spread is set and another server is clearly better.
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
	all, _ := ranked(servers, &q, rng) // cannot fail, because a near server fits
	if i := slices.IndexFunc(all, func(s *Server) bool { return isFar(*s) }); i >= 0 && q.prefers(all[i], own[0], servers) {
		return all[i].ID, nil
	}
	return own[0].ID, nil
}

// prefers reports whether a copy of a clone should go to server other instead of server near, which holds the clone's
// source. The source does not count toward near's load, so that a single clone stays with its source.
func (q *Request) prefers(other, near *Server, servers []Server) bool {
	// Compare zones and racks only with the clone's members that are not on the source's servers. The source's servers
	// are already as far from each other as the source's owner wants.
	replacements := slices.DeleteFunc(q.staying(servers), func(s *Server) bool { return slices.Contains(q.NearCopies, s.ID) })
	if closeness(near, replacements) > closeness(other, replacements) {
		return true
	}
	nearDisk, _ := q.diskOf(near) // both servers are eligible
	otherDisk, _ := q.diskOf(other)
	if nearDisk.with(-q.SizeBytes, -q.SizeBytes).fullness() > otherDisk.fullness()+1 {
		return true
	}
	// Also compare the numbers of volumes, because clones that still share their blocks take no disk space yet.
	return near.Volumes-1 > other.Volumes+other.Volumes/volumesSlack && otherDisk.fullness() <= nearDisk.fullness()+1
}

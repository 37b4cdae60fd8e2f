// Package placement chooses the servers for a volume's copies and witnesses. It is pure: the caller supplies
// the servers, the volume's constraints and the random numbers.
//
// A server must have a disk that fits the copy, and, if the volume is to be kept apart by a label,
// a value of that label that no other member has. Among such servers the preferences are, in order:
//
//  1. a zone with fewer of the volume's members, then a rack with fewer;
//  2. a disk with free space for the whole volume, then one that keeps its overcommit limit, which only a heal may pass;
//  3. a less full disk, by real use and by promised size;
//  4. fewer volumes, then fewer masters.
//
// One of the best three is drawn at random, so that masters that choose at the same time spread out. The draw
// never compromises the first two preferences.
//
//	fill.go       how full a disk is, and when a move is worth it; Relieve: the move off a crowded disk
//	placement.go  Choose: one more member; Initial: all members of a new volume
//	near.go       the members of a clone: near its source, unless those servers are fuller
//	disk.go       ChooseDisk: the disk of one server
//	replace.go    Replace: the successor of a member, with the fallbacks of a small cluster
//	plan.go       Drain: the moves that empty a server
//	level.go      Level: the moves that repair placement and level the disks
//	toward.go     Toward: the move that brings a copy to one server
//	labels.go     the syntax of places and tags
package placement

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
)

const (
	// shortlist is the number of best servers from which Choose draws one at random.
	shortlist = 3
	// namesMax bounds the servers that an error names for each reason.
	namesMax = 3
	// defaultCopies is the number of copies that a volume gets by default, if the cluster has that many servers.
	defaultCopies = 3
)

// The values of Server.Unfit that `server cordon` causes.
const (
	Cordoned      = "cordoned"
	InMaintenance = "in maintenance"
)

// RemovedMember is the value of Server.Unfit for a server that the operator has removed from the volume, but that still
// runs its copy.
const RemovedMember = "removed, but still has its copy"

// ErrBusy is returned if the best servers are all receiving as many copies as they may. A later try can succeed.
var ErrBusy = errors.New("the suitable servers are busy with other copies")

// Server is a candidate, or a member of the volume.
type Server struct {
	ID    string
	Place map[string]string
	Tags  []string
	Load
	// DiskTags are the tags that any of the server's disks has. They are used only while Load.Disks is unknown.
	DiskTags []string
	// Unfit is why the server accepts no new member, such as "draining", or "". If the server is a member already, its
	// zone and rack still count.
	Unfit  string
	Away   bool // it is unfit only because it does not answer or is in maintenance, so Initial takes it last
	NoCopy bool // it can only be a witness
	Avoid  bool // it has failed a move lately, so Replace takes it last
}

// Load is how much a server holds. Servers exchange it as JSON.
type Load struct {
	Volumes int  `json:"volumes"`
	Masters int  `json:"masters"`
	Busy    bool `json:"busy,omitempty"` // it accepts no further incoming copy for now
	Full    bool `json:"full,omitempty"` // it is unfit for lack of free space
	// Kept names the server's largest former copy or removed volume, in the form that `volume remove` accepts, or is
	// "". Deleting it would free space.
	Kept string `json:"kept,omitempty"`
	// HeadStart is set if the server has found an old image of the volume being placed, so that only the differences
	// would need copying.
	HeadStart bool `json:"head_start,omitempty"`
	// Disks is empty for a server that has not answered.
	Disks []Disk `json:"disks,omitempty"`
}

// Request describes the member to place.
type Request struct {
	Tags    []string
	Apart   string // a label of Server.Place in which all members must differ, or ""
	Bytes   int64  // the data that a copy must hold now
	Witness bool   // a witness needs neither tags nor space
	// SizeBytes is the volume's full size, which counts toward the overcommit limit of the disk.
	SizeBytes int64
	// Heal is set if the copy restores lost redundancy. The copy may then exceed the disk's overcommit limit.
	Heal bool
	// NearDisk is the disk that ChooseDisk takes first, if it fits.
	NearDisk string
	// ReservedDisk is a disk that has been promised the copy already. ChooseDisk takes it unless it has become unfit.
	ReservedDisk string
	// Members are the volume's servers. Leaving is the member being replaced, whose zone and rack are ignored.
	Members []string
	Leaving string
	// NearCopies and NearWitnesses are the servers that Initial takes first, if they are eligible.
	NearCopies, NearWitnesses []string
	// Spread allows Initial to skip the servers in NearCopies that are fuller than other servers.
	Spread bool
}

// Choose returns the server for one more member. The error explains in one sentence why there is none.
func Choose(servers []Server, q Request, rng *rand.Rand) (string, error) {
	best, err := ranked(servers, &q, rng)
	if err != nil {
		return "", err
	}
	return best[rng.IntN(min(shortlist, len(best)))].ID, nil
}

// ranked returns the servers that are about as good as the best one, the best first. There is at least one.
func ranked(servers []Server, q *Request, rng *rand.Rand) ([]*Server, error) {
	best, err := candidates(servers, q)
	if err != nil {
		return nil, err
	}
	if !q.Witness && slices.ContainsFunc(best, func(s *Server) bool { return s.HeadStart }) {
		best = slices.DeleteFunc(best, func(s *Server) bool { return !s.HeadStart })
	}
	best = slices.DeleteFunc(best, func(s *Server) bool { return s.Busy })
	if len(best) == 0 {
		return nil, ErrBusy
	}
	ranks := map[*Server]int{}
	for _, s := range best {
		if d, err := q.diskOf(s); err == nil && !q.Witness {
			ranks[s] = d.fullness()
		}
	}
	fullness := func(s *Server) int { return ranks[s] }
	rng.Shuffle(len(best), func(i, j int) { best[i], best[j] = best[j], best[i] }) // ties must not go by name
	slices.SortStableFunc(best, func(a, b *Server) int {
		return cmp.Or(cmp.Compare(fullness(a), fullness(b)), cmp.Compare(a.Volumes, b.Volumes), cmp.Compare(a.Masters, b.Masters))
	})
	n := len(best)
	for fullness(best[n-1]) > fullness(best[0])+1 { // drop much fuller servers: the third best may be nearly full
		n--
	}
	return best[:n], nil
}

// Shape returns the numbers of copies and witnesses of a new volume. copies is the requested number, or 0 for the
// default. Cordoned servers do not count, so that two servers and a distant, cordoned third behave like two servers. A
// cordon never lowers the default to a single copy, though.
func Shape(servers []Server, copies int) (_, witnesses int) {
	open := len(slices.DeleteFunc(slices.Clone(servers), func(s Server) bool { return s.Unfit == Cordoned }))
	copies = cmp.Or(copies, max(1, min(2, len(servers)), min(defaultCopies, open)))
	if copies == 2 && open > 2 {
		witnesses = 1
	}
	return copies, witnesses
}

// Initial returns the servers for a new volume: the copies, then the witnesses. The first in the list is the running
// server with a copy that is master of the fewest volumes. If too few servers run, a minority of the members may be
// servers that are away.
func Initial(servers []Server, q Request, copies, witnesses int, rng *rand.Rand) ([]string, error) {
	servers = withNoneBusy(servers)
	q.Members = nil
	mayBeAway := (copies + witnesses - 1) / 2
	for i := range copies + witnesses {
		q.Witness = i >= copies
		id, err := chooseNear(servers, q, rng)
		if err != nil && i > 0 && mayBeAway > 0 {
			if other, none := chooseNear(withAwayAsFit(servers), q, rng); none == nil {
				id = other
				err = nil
				mayBeAway--
			}
		}
		if err != nil {
			return q.Members, err
		}
		q.Members = append(q.Members, id)
	}
	masters := func(id string) int {
		if s := Find(servers, id); !s.Away {
			return s.Masters
		}
		return math.MaxInt
	}
	slices.SortFunc(q.Members[:copies], func(a, b string) int { return cmp.Or(cmp.Compare(masters(a), masters(b)), cmp.Compare(a, b)) })
	return q.Members, nil
}

// withAwayAsFit returns a copy of servers in which the servers that are away count as fit, as if they had come back.
func withAwayAsFit(servers []Server) []Server {
	servers = slices.Clone(servers)
	for i := range servers {
		if servers[i].Away {
			servers[i].Unfit = ""
		}
	}
	return servers
}

// withNoneBusy returns a copy of servers with Busy cleared. It is for choices that start no copying now, so that a busy server
// is still eligible.
func withNoneBusy(servers []Server) []Server {
	servers = slices.Clone(servers)
	for i := range servers {
		servers[i].Disks = slices.Clone(servers[i].Disks)
		servers[i].Busy = false
	}
	return servers
}

// Find returns the server with that id, or nil.
func Find(servers []Server, id string) *Server {
	for i := range servers {
		if servers[i].ID == id {
			return &servers[i]
		}
	}
	return nil
}

// candidates returns the eligible servers that share the fewest zones and racks with the remaining members. Among
// those, it keeps the servers whose disks are least at risk of filling up.
func candidates(servers []Server, q *Request) (best []*Server, err error) {
	staying := q.staying(servers)
	least := 0
	var rejected NoServerError
	for i := range servers {
		s := &servers[i]
		if slices.Contains(q.Members, s.ID) {
			continue
		}
		if why := q.rejects(s, staying); why != "" {
			rejected.reject(q, s, why, staying)
			continue
		}
		n := strains * closeness(s, staying)
		if d, _ := q.diskOf(s); !q.Witness {
			n += d.strain(q.SizeBytes)
		}
		if len(best) == 0 || n < least {
			best = append(best[:0], s)
			least = n
		} else if n == least {
			best = append(best, s)
		}
	}
	if len(best) == 0 {
		return nil, &rejected
	}
	return best, nil
}

func (q *Request) staying(servers []Server) (list []*Server) {
	for _, id := range q.Members {
		if s := Find(servers, id); s != nil && id != q.Leaving {
			list = append(list, s)
		}
	}
	return list
}

// rejects returns why server s cannot become the volume's new member, or "".
func (q *Request) rejects(s *Server, staying []*Server) string {
	if why := cmp.Or(s.Unfit, q.violation(s, staying)); why != "" {
		return why
	}
	switch {
	case q.Witness:
		return ""
	case s.NoCopy:
		return "too little space"
	}
	return q.lackOf(s).Why
}

func (q *Request) diskOf(s *Server) (Disk, error) { return ChooseDisk(s.AllDisks(), s.Tags, *q) }

// lackOf returns why no disk of s fits, or the zero Lack.
func (q *Request) lackOf(s *Server) Lack {
	var none *NoDiskError
	if _, err := q.diskOf(s); errors.As(err, &none) {
		return none.Closest()
	}
	return Lack{}
}

// violation returns the constraint of the volume that a member on s breaks, or "".
func (q *Request) violation(s *Server, staying []*Server) string {
	if lack := q.lackOf(s); !q.Witness && lack.Kind == LacksTag {
		return lack.Why
	}
	switch value := s.Place[q.Apart]; {
	case q.Apart == "":
	case value == "":
		return "no " + q.Apart + " configured"
	case slices.ContainsFunc(staying, func(m *Server) bool { return m.Place[q.Apart] == value }):
		return "same " + q.Apart + " as another member"
	}
	return ""
}

// closeness returns a score that grows with the number of members in the same zone or rack as s. A missing label is a
// value like any other, and rack names are local to their zone.
func closeness(s *Server, members []*Server) (n int) {
	for _, m := range members {
		if m.Place[Zone] == s.Place[Zone] {
			n += len(members) + 1 // a shared zone outweighs any number of shared racks
			if m.Place[Rack] == s.Place[Rack] {
				n++
			}
		}
	}
	return n
}

// NoServerError is returned if no server can become the member.
type NoServerError struct {
	// Kept names a former copy or removed volume (Load.Kept) on a server that lacks only free space, or is "". Deleting
	// it may make that server fit.
	Kept string
	// Removed is a server that was removed from the volume, and may fit once it has set its old copy aside, or "".
	Removed string
	reasons rejections
}

type rejections []rejection

// rejection lists the servers that are ineligible for one reason.
type rejection struct {
	why string
	ids []string
}

// reject records why server s cannot become the member. It also notes a former copy or removed volume on s whose
// deletion could make s fit.
func (e *NoServerError) reject(q *Request, s *Server, why string, staying []*Server) {
	lack := q.lackOf(s)
	if lack.Kind == LacksOvercommit && lack.Why == why {
		e.reasons.add(why, lack.amount(s.ID+"/"+lack.Disk))
		return
	}
	if s.Kept != "" && q.violation(s, staying) == "" && (s.Full || s.Unfit == "" && lack.Kind != LacksFitness) {
		why += " beside former copies or removed volumes"
		e.Kept = cmp.Or(e.Kept, s.Kept)
	}
	if why == RemovedMember && q.violation(s, staying) == "" {
		e.Removed = cmp.Or(e.Removed, s.ID)
	}
	e.reasons.add(why, s.ID)
}

func (e *NoServerError) Error() string {
	if len(e.reasons) == 0 {
		return "the cluster has no other server"
	}
	text := "no other server fits: " + e.reasons.String()
	if i := slices.IndexFunc(e.reasons, func(r rejection) bool { return r.why == Cordoned || r.why == InMaintenance }); i >= 0 {
		text += fmt.Sprintf("; `blockrepl server uncordon %s` opens %[1]s again", e.reasons[i].ids[0])
	}
	return text
}

func (r *rejections) add(why, id string) {
	i := slices.IndexFunc(*r, func(o rejection) bool { return o.why == why })
	if i < 0 {
		i = len(*r)
		*r = append(*r, rejection{why: why})
	}
	(*r)[i].ids = append((*r)[i].ids, id)
}

func (r rejections) String() string {
	var parts []string
	for _, g := range r {
		names := strings.Join(g.ids[:min(namesMax, len(g.ids))], ", ")
		if more := len(g.ids) - namesMax; more > 0 {
			names += fmt.Sprintf(" and %d more", more)
		}
		parts = append(parts, fmt.Sprintf("%s (%s)", g.why, names))
	}
	return strings.Join(parts, ", ")
}

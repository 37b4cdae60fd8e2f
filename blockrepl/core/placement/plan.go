package placement

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
)

// Volume is an existing volume. Servers exchange it as JSON.
type Volume struct {
	Name      string   `json:"name"`
	SizeBytes int64    `json:"size_bytes"`
	DataBytes int64    `json:"data_bytes"` // allocated in the master's image
	Tags      []string `json:"tags,omitempty"`
	Apart     string   `json:"apart,omitempty"`
	Copies    []string `json:"copies"`
	Witnesses []string `json:"witnesses,omitempty"`
	Async     []string `json:"async,omitempty"` // never moved
	// Fixed holds the reason for each member that cannot move.
	Fixed map[string]string `json:"fixed,omitempty"`
}

// Members returns all servers of the volume.
func (v *Volume) Members() []string { return slices.Concat(v.Copies, v.Witnesses, v.Async) }

// BytesOn returns the data that member id holds.
func (v *Volume) BytesOn(id string) int64 {
	if slices.Contains(v.Witnesses, id) {
		return 0
	}
	return v.DataBytes
}

// Replacing returns the request for a successor of member id.
func (v *Volume) Replacing(id string) Request {
	return Request{Tags: v.Tags, Apart: v.Apart, Bytes: v.DataBytes, SizeBytes: v.SizeBytes, Witness: slices.Contains(v.Witnesses, id), Members: v.Members(), Leaving: id}
}

// Move is one step of a plan.
type Move struct {
	Volume   *Volume
	From, To string
	Err      error // why To is ""
}

// Drain returns a move for each of the volumes, of which from must be a member. Each move accounts for the
// space that the earlier ones use.
func Drain(servers []Server, volumes []Volume, from string, rng *rand.Rand) (plan []Move) {
	servers = idle(servers)
	for i := range volumes {
		m := Move{Volume: &volumes[i], From: from}
		if why := m.Volume.Fixed[from]; why != "" {
			m.Err = errors.New(why)
		} else if step, err := m.Volume.Replace(servers, Leaver{ID: from, Votes: true}, rng); err != nil {
			m.Err = err
		} else {
			if m.To = step.To; step.From != from {
				m.To = step.From // the witness makes way
			}
			m.apply(servers)
		}
		plan = append(plan, m)
	}
	return plan
}

// apply updates the loads. The source gains no free space, because it keeps the old copy for some days.
func (m *Move) apply(servers []Server) {
	size, data := m.Volume.SizeBytes, m.Volume.DataBytes
	if slices.Contains(m.Volume.Witnesses, m.From) {
		size, data = 0, 0
	}
	if from := Find(servers, m.From); from != nil {
		from.SizeBytes, from.Volumes = from.SizeBytes-size, from.Volumes-1
	}
	to := Find(servers, m.To)
	if d, err := ChooseDisk(to.Disks, to.Tags, m.Volume.Replacing(m.From)); err == nil {
		*FindDisk(to.Disks, d.Name) = *d.with(size, data)
	}
	to.SizeBytes, to.FreeBytes, to.Volumes = to.SizeBytes+size, to.FreeBytes-data, to.Volumes+1
}

// Level returns at most one move per volume. It first moves members that break their volume's constraints or
// share a zone or rack needlessly, then copies from the fullest servers to the emptiest. Every move is a strict
// improvement, so repeated plans end with an empty one.
func Level(servers []Server, volumes []Volume) (plan []Move) {
	servers = idle(servers)
	moved := map[*Volume]bool{}
	try := func(v *Volume, from *Server, forLoad bool) {
		if moved[v] || from == nil || from.Unfit != "" || v.Fixed[from.ID] != "" {
			return
		}
		if to := improve(servers, v, from, forLoad); to != nil {
			m := Move{Volume: v, From: from.ID, To: to.ID}
			m.apply(servers)
			plan, moved[v] = append(plan, m), true
		}
	}
	untried := map[string][]*Volume{} // by server
	for i := range volumes {
		v := &volumes[i]
		for _, id := range slices.Concat(v.Witnesses, v.Copies) { // a witness is cheaper to move
			try(v, Find(servers, id), false)
		}
		for _, id := range v.Copies {
			untried[id] = append(untried[id], v)
		}
	}
	for {
		var fullest *Server
		for i := range servers {
			if s := &servers[i]; len(untried[s.ID]) > 0 && (fullest == nil || s.share(0) > fullest.share(0)) {
				fullest = s
			}
		}
		if fullest == nil {
			return plan
		}
		try(untried[fullest.ID][0], fullest, true)
		untried[fullest.ID] = untried[fullest.ID][1:]
	}
}

// levelMargin is how much emptier than the source a target must remain for a move to be worth the copying.
const levelMargin = 0.95

// improve returns a better server for v's member on from, or nil. A lower load counts only with forLoad.
func improve(servers []Server, v *Volume, from *Server, forLoad bool) *Server {
	q := v.Replacing(from.ID)
	best, err := candidates(servers, &q)
	if err != nil {
		return nil
	}
	to := slices.MinFunc(best, func(a, b *Server) int {
		return cmp.Or(cmp.Compare(a.share(v.SizeBytes), b.share(v.SizeBytes)), cmp.Compare(a.Volumes, b.Volumes))
	})
	staying := q.staying(servers)
	gain := closeness(from, staying) - closeness(to, staying)
	if q.violation(from, staying) != "" || gain > 0 || forLoad && gain == 0 && to.share(v.SizeBytes) < levelMargin*from.share(0) {
		return to
	}
	return nil
}

// share returns the provisioned share of the disk with extra bytes added. Unlike free space, it drops as soon as
// a copy has left.
func (l *Load) share(extra int64) float64 {
	return float64(l.SizeBytes+extra) / float64(max(l.TotalBytes, 1))
}

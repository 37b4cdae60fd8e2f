package placement

import (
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
	Async     []string `json:"async,omitempty"` // the asynchronous copies, which are never moved
	// Fixed holds the reason for each member that cannot move.
	Fixed map[string]string `json:"fixed,omitempty"`
	// Disks names the disk of each copy, by server. The planner fills it in from the servers' own reports.
	Disks map[string]string `json:"-"`
}

// Members returns all servers of the volume.
func (v *Volume) Members() []string { return slices.Concat(v.Copies, v.Witnesses, v.Async) }

// BytesOn returns how many bytes of data member id holds, which is 0 for a witness.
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
	From, To string // the same server for a move between its disks
	// FromDisk and ToDisk are "" for a witness, and on a server with one disk.
	FromDisk, ToDisk string
	Err              error // why no target server was found; To is then ""
}

// Drain plans the moves that empty server from: one move for each of the volumes, all of which must have from as a
// member. Each move accounts for the space that the earlier moves use.
func Drain(servers []Server, volumes []Volume, from string, rng *rand.Rand) (plan []Move) {
	servers = withNoneBusy(servers)
	for i := range volumes {
		m := Move{Volume: &volumes[i], From: from}
		if why := m.Volume.Fixed[from]; why != "" {
			m.Err = errors.New(why)
		} else if step, err := m.Volume.Replace(servers, Leaver{ID: from, Votes: true}, rng); err != nil {
			m.Err = err
		} else {
			m.To = step.To
			if step.From != from {
				m.To = step.From // the witness moves away first, and its server gets the copy
			}
			m.findDisks(servers)
			m.apply(servers)
		}
		plan = append(plan, m)
	}
	return plan
}

// findDisks fills in the disks of a move between two servers.
func (m *Move) findDisks(servers []Server) {
	q := m.Volume.Replacing(m.From)
	if q.Witness {
		return
	}
	if from := Find(servers, m.From); from != nil && len(from.Disks) > 1 {
		m.FromDisk = m.Volume.Disks[m.From]
	}
	if to := Find(servers, m.To); len(to.Disks) > 1 {
		d, _ := q.diskOf(to)
		m.ToDisk = d.Name
	}
}

// apply updates the servers' loads as if the move had happened. The source counts as less used, but gains no free
// space, because it may keep the old copy for some days.
func (m *Move) apply(servers []Server) {
	size := m.Volume.SizeBytes
	data := m.Volume.DataBytes
	if slices.Contains(m.Volume.Witnesses, m.From) {
		size = 0
		data = 0
	}
	if from := Find(servers, m.From); from != nil {
		from.add(m.FromDisk, -1, -size, 0)
		if d := from.disk(m.FromDisk); d != nil {
			d.FormerBytes += data
		}
	}
	Find(servers, m.To).add(m.ToDisk, 1, size, data)
}

func (s *Server) add(disk string, volumes int, sizeBytes, dataBytes int64) {
	s.Volumes += volumes
	if d := s.disk(disk); d != nil {
		*d = *d.with(sizeBytes, dataBytes)
	}
}

// disk returns the server's only disk, or else the one with that name, or nil.
func (s *Server) disk(name string) *Disk {
	if all := s.AllDisks(); len(all) == 1 {
		return &all[0]
	}
	return FindDisk(s.Disks, name)
}

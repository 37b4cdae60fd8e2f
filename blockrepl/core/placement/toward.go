package placement

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// Toward returns the next step that brings a copy of the volume to the server to. The members end up sharing no more
// zones or racks than before. Of the copies that could leave, it picks the copy whose move spreads the members best,
// then a copy other than the master's, then the copy on the server with the fullest disk. If to is a witness, the step first moves
// the witness to another server.
func (v Volume) Toward(servers []Server, to, master string) (Step, error) {
	servers = withNoneBusy(servers)
	target := Find(servers, to)
	if target == nil {
		return Step{}, errors.New("that server is a door (proxy), which holds no copies")
	}
	if !slices.Contains(v.Witnesses, to) {
		return v.copyToward(servers, target, master)
	}
	q := v.Replacing(to)
	best, err := candidates(servers, &q)
	staying := q.staying(servers)
	switch {
	case v.Fixed[to] != "":
		return Step{}, errors.New(v.Fixed[to])
	case err != nil || closeness(best[0], staying) > closeness(target, staying):
		return Step{}, errors.New("that server is needed as the witness")
	}
	aside := slices.MinFunc(best, func(a, b *Server) int { return cmp.Compare(a.Volumes, b.Volumes) })
	v.Witnesses = append(without(v.Witnesses, to), aside.ID)
	_, err = v.copyToward(servers, target, master)
	return Step{to, aside.ID}, err
}

func (v *Volume) copyToward(servers []Server, to *Server, master string) (Step, error) {
	var best *Server
	var bestGain int
	var obstacle string
	leads := map[string]int{master: 1}
	for _, id := range v.Copies {
		q := v.Replacing(id)
		from := Find(servers, id)
		if from == nil {
			continue
		}
		staying := q.staying(servers)
		gain := closeness(from, staying) - closeness(to, staying)
		disk, _ := q.diskOf(to)
		switch why := q.rejects(to, staying); {
		case why != "":
			obstacle = cmp.Or(obstacle, why)
		case disk.Cramped(v.SizeBytes):
			obstacle = cmp.Or(obstacle, "too little space for the whole volume")
		case to.Avoid:
			obstacle = "a move to that server has failed lately"
		case gain < 0:
			obstacle = cmp.Or(obstacle, "two members would share a zone or rack")
		case v.Fixed[id] != "":
			obstacle = fmt.Sprintf("the copy on %s must stay: %s", id, v.Fixed[id])
		case best == nil || cmp.Or(cmp.Compare(gain, bestGain), cmp.Compare(leads[best.ID], leads[id]), compareFill(from.fullestDisk(), best.fullestDisk())) > 0:
			best = from
			bestGain = gain
		}
	}
	if best == nil {
		return Step{}, errors.New(cmp.Or(obstacle, "no copy can move"))
	}
	return Step{best.ID, to.ID}, nil
}

// fullestDisk returns the fullest of the server's disks.
func (s *Server) fullestDisk() *Disk {
	return new(slices.MaxFunc(s.AllDisks(), func(a, b Disk) int { return compareFill(&a, &b) }))
}

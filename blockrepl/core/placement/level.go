package placement

import (
	"cmp"
	"slices"
)

// Level plans the moves that repair bad placement and even out the disks. It returns at most one move between servers
// per volume, and at most one move per copy. It first moves members that break their volume's constraints or share a
// zone or rack needlessly, then copies from the fullest disks to the emptiest (fill.go), those with the most
// data first. Every move is a strict improvement, so repeated planning ends with an empty plan.
//
// Volume.Fixed does not prevent a move between the disks of one server, because that changes no member.
func Level(servers []Server, volumes []Volume) []Move {
	l := leveler{servers: withNoneBusy(servers), replaced: map[*Volume]bool{}, moved: map[member]bool{}}
	untried := map[[2]string][]member{} // the copies not yet considered, by server and disk
	var places [][2]string
	for i := range volumes {
		v := &volumes[i]
		for _, id := range slices.Concat(v.Witnesses, v.Copies, v.Async) { // witnesses first: they are cheaper to move
			l.try(member{v, Find(l.servers, id)}, false)
		}
		for _, id := range slices.Concat(v.Copies, v.Async) {
			if m := (member{v, Find(l.servers, id)}); m.server != nil && m.disk() != nil {
				at := [2]string{id, m.disk().Name}
				if untried[at] == nil {
					places = append(places, at)
				}
				untried[at] = append(untried[at], m)
			}
		}
	}
	for _, copies := range untried {
		slices.SortStableFunc(copies, func(a, b member) int { return cmp.Compare(b.DataBytes, a.DataBytes) })
	}
	for len(places) > 0 {
		fullest := slices.MaxFunc(places, func(a, b [2]string) int { return compareFill(untried[a][0].disk(), untried[b][0].disk()) })
		l.try(untried[fullest][0], true)
		untried[fullest] = untried[fullest][1:]
		if len(untried[fullest]) == 0 {
			places = slices.DeleteFunc(places, func(at [2]string) bool { return at == fullest })
		}
	}
	return l.plan
}

// member is a volume on one of its servers.
type member struct {
	*Volume
	server *Server
}

// disk returns the disk of a copy, or nil if that is unknown.
func (m member) disk() *Disk { return m.server.disk(m.Disks[m.server.ID]) }

type leveler struct {
	servers  []Server
	plan     []Move
	replaced map[*Volume]bool
	moved    map[member]bool
}

// try adds a move of m to the plan if there is a better server or disk for it. A place that is merely less full counts
// as better only if forLoad is set.
func (l *leveler) try(m member, forLoad bool) {
	if m.server == nil || m.server.Unfit != "" || l.moved[m] {
		return
	}
	q := m.Replacing(m.server.ID)
	from := m.disk()
	if q.Witness {
		from = &Disk{}
	}
	if from == nil || from.Draining { // the drain of the disk will move the copy
		return
	}
	staying := q.staying(l.servers)
	to, there := l.otherServer(m, &q)
	lacksTag := !q.Witness && q.missingTag(m.server.Tags, from) != ""
	here := q.otherDisk(m.server, from, func(from, to *Disk) bool { return lacksTag || forLoad && q.evens(from, to) })
	gain := 0
	if to != nil {
		gain = closeness(m.server, staying) - closeness(to, staying)
	}
	move := Move{Volume: m.Volume, From: m.server.ID}
	switch {
	case to != nil && (gain > 0 || q.violation(m.server, staying) != "" || lacksTag && here == nil),
		to != nil && forLoad && gain == 0 && q.evens(from, there) && (here == nil || q.evens(q.onto(here), there)):
		move.To = to.ID
		l.replaced[m.Volume] = true
		move.findDisks(l.servers)
	case here != nil:
		move.To = move.From
		move.FromDisk = from.Name
		move.ToDisk = here.Name
	default:
		return
	}
	move.apply(l.servers)
	l.plan = append(l.plan, move)
	l.moved[m] = true
}

// otherServer returns the emptiest of the servers that could replace m, with the disk that it would use, or nil.
func (l *leveler) otherServer(m member, q *Request) (to *Server, disk *Disk) {
	if l.replaced[m.Volume] || m.Fixed[m.server.ID] != "" || slices.Contains(m.Async, m.server.ID) {
		return nil, nil
	}
	best, _ := candidates(l.servers, q)
	for _, s := range best {
		d, _ := q.diskOf(s)
		if to == nil || cmp.Or(compareFill(q.onto(&d), q.onto(disk)), cmp.Compare(s.Volumes, to.Volumes)) < 0 {
			to = s
			disk = &d
		}
	}
	return to, disk
}

package schedule

import (
	"slices"
	"strings"
	"time"
)

// A wrong clock can neither create a flood of snapshots nor remove them all. Snapshots expire by count, never by age.
// The wall clock only says when a period begins, and two snapshots of one kind are at least half a period apart in the
// server's uptime. A server that has just started cannot measure that, so a snapshot whose time is implausible
// displaces no other; see counted.

// Snapshot is a snapshot of the volume, scheduled or not.
type Snapshot struct {
	Name string
	Seq  uint64
	Time time.Time // by the wall clock of the server that took it
	Held bool
	Lost bool // no copy has its content
}

// Now is one reading of the wall clock and the monotonic clock.
type Now struct {
	Wall   time.Time
	Uptime time.Duration // monotonic
}

// Schedule is one server's memory of when a volume's newest scheduled snapshots were taken. The zero value is
// ready for use.
type Schedule struct {
	newest [periods]sighting
	taken  [periods]sighting // the last snapshots that this server took, even if no server could keep them
	looked bool              // Due has been called
}

// sighting says when a snapshot was taken, measured in this server's uptime. An empty name means no snapshot.
type sighting struct {
	name string
	seq  uint64
	at   time.Duration // negative if it was taken before this server started
}

const timeForm = "20060102-150405"

// periodOf returns the period of a scheduled snapshot's name, such as hourly.20260131-150000.
func periodOf(name string) (Period, bool) {
	word, stamp, _ := strings.Cut(name, ".")
	for p := range periods {
		if word == p.String() {
			_, err := time.Parse(timeForm, stamp)
			return p, err == nil
		}
	}
	return 0, false
}

// Removing returns the entry of the plan, such as "daily:7", under which a snapshot of this name will be removed unless
// it is held. It returns "" if the plan never removes that snapshot.
func (plan Plan) Removing(name string) string {
	var part Plan
	if p, ok := periodOf(name); ok {
		part[p] = plan[p]
	}
	return part.String()
}

// Due returns the names of the snapshots to take and to remove. list holds the volume's snapshots in the order of their
// record numbers. Every copy calls Due regularly, so that a new master knows the snapshots' ages. Held snapshots stay
// and are not counted, and so do those of a period that the plan lacks.
func (s *Schedule) Due(plan Plan, list []Snapshot, now Now) (take, remove []string) {
	var of [periods][]Snapshot
	names := map[string]bool{}
	for _, b := range list {
		if p, ok := periodOf(b.Name); ok {
			of[p] = append(of[p], b)
			names[b.Name] = true
		}
	}
	for p := range periods {
		if plan[p] == 0 {
			continue
		}
		if name := p.String() + "." + now.Wall.UTC().Format(timeForm); s.isDue(p, of[p], now) && !names[name] {
			take = append(take, name)
		}
		remove = append(remove, surplus(of[p], counted(p, of[p], now.Wall), plan[p])...)
	}
	s.looked = true
	return take, remove
}

func (s *Schedule) isDue(p Period, list []Snapshot, now Now) bool {
	recent := func(b sighting) bool { return b.name != "" && now.Uptime-b.at < p.shortest()/2 }
	list = slices.DeleteFunc(slices.Clone(list), func(b Snapshot) bool { return b.Lost })
	if len(list) == 0 {
		return !recent(s.taken[p])
	}
	newest := list[len(list)-1]
	if newest.Seq > s.newest[p].seq {
		// A snapshot dated in the future counts as old. Otherwise it would stop the schedule of a server that often
		// restarts.
		age := min(now.Wall.Sub(newest.Time).Abs(), p.shortest())
		if own := s.taken[p]; own.name == newest.Name {
			age = now.Uptime - own.at
		} else if s.looked { // the snapshot has appeared since the last call, so it is new whatever its time says
			age = 0
		}
		s.newest[p] = sighting{newest.Name, newest.Seq, now.Uptime - age}
	}
	return !p.start(now.Wall).Equal(p.start(newest.Time)) && !recent(s.newest[p]) && !recent(s.taken[p])
}

// Took records that this server has taken a snapshot that Due named.
func (s *Schedule) Took(name string, now Now) {
	if p, ok := periodOf(name); ok {
		s.taken[p] = sighting{name: name, at: now.Uptime}
	}
}

// counted reports for each snapshot of kind p whether it counts toward the number to keep, and so may displace an older
// one. A snapshot does not count if it is lost, dated in the future, or in no later period than its predecessors. A
// snapshot after a gap of three periods counts only once it has a successor, because a clock that is ahead causes such
// a gap just as an outage does.
func counted(p Period, list []Snapshot, now time.Time) []bool {
	counts := make([]bool, len(list))
	var latest time.Time
	for i, b := range list {
		if b.Lost || b.Time.Sub(now) > p.shortest()/2 || !p.start(b.Time).After(latest) {
			continue
		}
		gap := !latest.IsZero() && b.Time.Sub(latest) >= 3*p.shortest()
		counts[i] = !gap || i < len(list)-1
		latest = b.Time
	}
	return counts
}

// surplus returns the names of the snapshots to remove, oldest first: those that have at least keep newer ones for
// which counts is true. Held snapshots stay. A lost snapshot goes once it has keep newer ones of any kind. At most
// 2*keep+2 readable ones stay, so that snapshots expire even if the clock stays wrong and none counts.
func surplus(list []Snapshot, counts []bool, keep int) (names []string) {
	newer := 0
	readable := 0
	displacing := 0
	for i, b := range slices.Backward(list) {
		if b.Held {
			continue
		}
		if displacing >= keep || b.Lost && newer >= keep || readable >= 2*keep+2 {
			names = append(names, b.Name)
		}
		newer++
		if !b.Lost {
			readable++
		}
		if counts[i] {
			displacing++
		}
	}
	slices.Reverse(names)
	return names
}

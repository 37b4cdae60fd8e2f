package schedule

import (
	"slices"
	"strings"
	"time"
)

// A wrong clock can neither flood nor wipe the bookmarks. They expire by count, never by age. The wall clock only
// says when a period begins, and two bookmarks of one period are at least half a period apart in uptime.

// Bookmark is a bookmark of the volume, scheduled or not.
type Bookmark struct {
	Name string
	Time time.Time // by the wall clock of the server that took it
	Held bool
	Lost bool // no copy has its content
}

// Now is one reading of both clocks.
type Now struct {
	Wall   time.Time
	Uptime time.Duration // monotonic
}

// Schedule is one server's memory of when a volume's newest scheduled bookmarks were taken. The zero value is
// ready for use.
type Schedule struct {
	newest [periods]sighting
	taken  [periods]sighting // by this server, even if no server could keep them
}

// sighting dates a bookmark in uptime. An empty name means none.
type sighting struct {
	name string
	at   time.Duration // negative if it was taken before this server started
}

const timeForm = "20060102-150405"

// periodOf returns the period of a scheduled bookmark's name, such as hourly.20260131-150000.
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

// Due returns the names to take and to remove. list holds the volume's bookmarks in the order of their numbers.
// Every copy calls it regularly, so that a new master knows the ages. Held bookmarks stay and are not counted,
// and so do those of a period that the plan lacks.
func (s *Schedule) Due(plan Plan, list []Bookmark, now Now) (take, remove []string) {
	var of [periods][]Bookmark
	names := map[string]bool{}
	for _, b := range list {
		if p, ok := periodOf(b.Name); ok {
			of[p], names[b.Name] = append(of[p], b), true
		}
	}
	for p := range periods {
		if plan[p] == 0 {
			continue
		}
		if name := p.String() + "." + now.Wall.UTC().Format(timeForm); s.isDue(p, of[p], now) && !names[name] {
			take = append(take, name)
		}
		remove = append(remove, surplus(of[p], plan[p])...)
	}
	return take, remove
}

func (s *Schedule) isDue(p Period, list []Bookmark, now Now) bool {
	recent := func(b sighting) bool { return b.name != "" && now.Uptime-b.at < p.shortest()/2 }
	list = slices.DeleteFunc(slices.Clone(list), func(b Bookmark) bool { return b.Lost })
	if len(list) == 0 {
		return !recent(s.taken[p])
	}
	newest := list[len(list)-1]
	if s.newest[p].name != newest.Name {
		// A time in the future counts as old, or it would stop the schedule of a server that often restarts.
		s.newest[p] = sighting{newest.Name, now.Uptime - min(now.Wall.Sub(newest.Time).Abs(), p.shortest())}
	}
	return !p.start(now.Wall).Equal(p.start(newest.Time)) && !recent(s.newest[p]) && !recent(s.taken[p])
}

// Took records that this server has taken a bookmark that Due named.
func (s *Schedule) Took(name string, now Now) {
	if p, ok := periodOf(name); ok {
		s.taken[p] = sighting{name, now.Uptime}
	}
}

// surplus names all but the newest keep of the bookmarks that are not held, oldest first. A lost one expires in its
// turn, but displaces none that can be read.
func surplus(list []Bookmark, keep int) (names []string) {
	newer, readable := 0, 0
	for _, b := range slices.Backward(list) {
		if b.Held {
			continue
		}
		if readable >= keep || b.Lost && newer >= keep {
			names = append(names, b.Name)
		}
		if newer++; !b.Lost {
			readable++
		}
	}
	slices.Reverse(names)
	return names
}

package client

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// gatherGap is the longest gap between two merged events, and gatherSpan the longest time from the first
	// to the last.
	gatherGap  = 3 * time.Second
	gatherSpan = time.Minute
	// gatherOver is how soon an exclusion must follow a silence event to replace it.
	gatherOver = time.Second
	// gatherNamed bounds the volumes that the text of an event names; its Volumes has all.
	gatherNamed = 100
)

// Gather merges events that report the same thing for several volumes, as when a server dies. It keeps the
// first and lists all the volumes in its Volumes and Text. The input must be sorted by time; each volume's
// events stay in order.
func Gather(list []StateChange) []StateChange {
	var g Gathering
	for i := range list {
		g.Add(&list[i])
	}
	return g.Take()
}

// Gathering is the incremental form of Gather. The zero value is ready to use. It is not safe for concurrent
// use.
type Gathering struct {
	// Gap is the longest gap between two merged events; 0 means three seconds.
	Gap time.Duration

	list   []StateChange           // each Text still describes one volume
	until  []time.Time             // time of the last event merged into each
	newest map[string]int          // by reason: the last event in list
	last   map[string]eventIndexes // by volume
}

// eventIndexes holds the list indexes of a volume's last two events, or -1.
type eventIndexes struct{ last, before int }

// Len returns the number of events after merging.
func (g *Gathering) Len() int { return len(g.list) }

// Joins reports whether Add would merge e into an existing event.
func (g *Gathering) Joins(e *StateChange) bool {
	i, ok := g.newest[reason(e)]
	// Merging across a later event of the same volume, or with a repeat, would break its order.
	return ok && e.Volume != "" && e.Time.Sub(g.list[i].Time) <= gatherSpan && e.Time.Sub(g.until[i]) <= cmp.Or(g.Gap, gatherGap) &&
		g.placeOf(e).last < i
}

// placeOf returns the place of the volume's last event, skipping one that e replaces.
func (g *Gathering) placeOf(e *StateChange) eventIndexes {
	p, ok := g.last[e.Volume]
	switch {
	case !ok:
		return eventIndexes{-1, -1}
	case g.ends(e, &g.list[p.last]):
		return eventIndexes{p.before, -1}
	}
	return p
}

// ends reports whether e excludes a server that last has just reported silent, and so replaces last.
func (g *Gathering) ends(e, last *StateChange) bool {
	return e.Kind == EventExcluded && last.Kind == EventSilent && e.Args["member"] == last.Args["member"] && e.Time.Sub(last.Time) < gatherOver
}

// Add appends an event or merges it into an earlier one.
func (g *Gathering) Add(e *StateChange) {
	if g.newest == nil {
		g.newest = map[string]int{}
		g.last = map[string]eventIndexes{}
	}
	if e.Volume == "" {
		g.list, g.until = append(g.list, *e), append(g.until, e.Time)
		return
	}
	why := reason(e)
	joins := g.Joins(e)
	before := g.placeOf(e)
	if p, ok := g.last[e.Volume]; ok && p != before {
		over := &g.list[p.last]
		over.Volumes = slices.DeleteFunc(over.Volumes, func(v string) bool { return v == e.Volume })
	}
	if !joins {
		g.newest[why] = len(g.list)
		g.list, g.until = append(g.list, *e), append(g.until, e.Time)
		g.list[len(g.list)-1].Volumes = nil
	}
	i := g.newest[why]
	g.until[i] = e.Time
	if first := &g.list[i]; first.Heard && !e.Heard { // the server that acted knows the reason
		at := first.Time
		volumes := first.Volumes
		*first = *e
		first.Time = at
		first.Volumes = append([]string{e.Volume}, volumes...)
	} else {
		first.Volumes = append(first.Volumes, e.Volume)
	}
	g.last[e.Volume] = eventIndexes{i, before.last}
}

// Take returns the events and resets g.
func (g *Gathering) Take() []StateChange {
	list := slices.DeleteFunc(g.list, func(e StateChange) bool { return e.Volume != "" && len(e.Volumes) == 0 })
	*g = Gathering{Gap: g.Gap}
	for i := range list {
		e := &list[i]
		if len(e.Volumes) > 0 {
			e.Volume = e.Volumes[0]
		}
		if len(e.Volumes) > 1 {
			others := e.Volumes[1:]
			slices.SortFunc(others, ByNumber)
			e.Text += "; the same in " + someNames(others)
		}
	}
	return list
}

func someNames(volumes []string) string {
	if len(volumes) == 1 {
		return "volume " + volumes[0]
	}
	text := fmt.Sprintf("%d more volumes: %s", len(volumes), strings.Join(volumes[:min(len(volumes), gatherNamed)], " "))
	if len(volumes) > gatherNamed {
		text += " …"
	}
	return text
}

// reason returns a key that is equal for events with the same cause. It ignores numbers and volume names,
// also in paths. For an exclusion it ignores the whole text, which differs from master to master.
func reason(e *StateChange) string {
	what := ""
	if e.Kind != EventExcluded {
		what = figure.ReplaceAllLiteralString(e.Text, "#")
		if e.Volume != "" {
			what = strings.ReplaceAll(what, e.Volume, "")
		}
	}
	server := e.Server
	if e.Order != "" { // the volume's servers agree on it, so the reporter is irrelevant
		server = ""
	}
	return strings.Join([]string{string(e.Kind), server, e.Args["member"], e.Args["master"], what}, "\x00")
}

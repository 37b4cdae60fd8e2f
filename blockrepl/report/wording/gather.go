package wording

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	// gatherGap is the longest gap between two merged events, and gatherSpan the longest time from the first
	// to the last.
	gatherGap  = 3 * time.Second
	gatherSpan = time.Minute
	// gatherReplaceWithin is how soon an EventExcluded must follow an EventSilent about the same server to replace it.
	gatherReplaceWithin = time.Second
	// gatherNamed bounds the volumes that the text of a merged event names. StateChange.Volumes lists all of them.
	gatherNamed = 100
)

// Gather merges events that report the same thing for several volumes, as when a server dies. It keeps the
// first and lists all the volumes in its Volumes and Text. The input must be sorted by time; each volume's
// events stay in order.
func Gather(list []client.StateChange) []client.StateChange {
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

	list   []client.StateChange    // the merged events; until Take, each Text describes only one volume
	until  []time.Time             // for each entry of list, the time of the last event merged into it
	newest map[string]int          // by the key from reason, the index in list of the newest such event
	last   map[string]eventIndexes // by volume, the indexes in list of its last two events
}

// eventIndexes holds the list indexes of a volume's last two events, or -1.
type eventIndexes struct{ last, before int }

// Len returns the number of events after merging.
func (g *Gathering) Len() int { return len(g.list) }

// Joins reports whether Add would merge e into an existing event.
func (g *Gathering) Joins(e *client.StateChange) bool {
	i, ok := g.newest[reason(e)]
	// Do not merge into an event at or before the volume's own last event, because that would reorder the volume's
	// events or swallow a repeat.
	return ok && e.Volume != "" && e.Time.Sub(g.list[i].Time) <= gatherSpan && e.Time.Sub(g.until[i]) <= cmp.Or(g.Gap, gatherGap) &&
		g.lastIndexes(e).last < i
}

// lastIndexes returns the indexes in g.list of the last events of e's volume. If e replaces the very last one, lastIndexes
// skips that event.
func (g *Gathering) lastIndexes(e *client.StateChange) eventIndexes {
	p, ok := g.last[e.Volume]
	switch {
	case !ok:
		return eventIndexes{-1, -1}
	case g.ends(e, &g.list[p.last]):
		return eventIndexes{p.before, -1}
	}
	return p
}

// ends reports whether e replaces the event last: last says that a server is silent, and e, shortly afterwards, that
// the same server was excluded.
func (g *Gathering) ends(e, last *client.StateChange) bool {
	return e.Kind == client.EventExcluded && last.Kind == client.EventSilent && e.Args["member"] == last.Args["member"] && e.Time.Sub(last.Time) < gatherReplaceWithin
}

// Add appends an event or merges it into an earlier one.
func (g *Gathering) Add(e *client.StateChange) {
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
	before := g.lastIndexes(e)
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
	if first := &g.list[i]; first.Heard && !e.Heard { // prefer the report of the server that acted, because it has the reason
		at := first.Time
		volumes := first.Volumes
		*first = *e
		first.Time = at
		first.Volumes = append([]string{e.Volume}, volumes...)
	} else {
		first.Volumes = append(first.Volumes, e.Volume)
		if e.Kind == client.EventExcluded && !e.Heard && duration.ReplaceAllString(e.Text, "") != duration.ReplaceAllString(first.Text, "") {
			first.Text, _, _ = strings.Cut(first.Text, ": ")
		}
	}
	g.last[e.Volume] = eventIndexes{i, before.last}
}

// Take returns the events and resets g.
func (g *Gathering) Take() []client.StateChange {
	list := slices.DeleteFunc(g.list, func(e client.StateChange) bool { return e.Volume != "" && len(e.Volumes) == 0 })
	*g = Gathering{Gap: g.Gap}
	for i := range list {
		e := &list[i]
		if len(e.Volumes) > 0 {
			e.Volume = e.Volumes[0]
		}
		if len(e.Volumes) > 1 {
			others := e.Volumes[1:]
			slices.SortFunc(others, client.ByNumber)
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

var duration = regexp.MustCompile(`\b([0-9]+(\.[0-9]+)?(ms|µs|[smhd]))+\b`)

// reason returns a key that is equal for events that one line can report. Warnings may differ in how long their trouble
// has lasted, and in their volume's own name, as in a path. An EventExcluded may differ in its reason, which Add then drops.
func reason(e *client.StateChange) string {
	what := e.Text
	switch {
	case e.Kind == client.EventExcluded:
		what = ""
	case e.Warn && e.Volume != "" && e.Args["bookmark"] == "":
		words := strings.FieldsFunc(duration.ReplaceAllLiteralString(e.Text, "#"), func(r rune) bool { return strings.ContainsRune(" /`:;,", r) })
		what = strings.Join(slices.DeleteFunc(words, func(word string) bool { return strings.TrimSuffix(word, ".img") == e.Volume }), " ")
	}
	server := e.Server
	if e.Order != "" { // all of the volume's servers report this event, so ignore which one did
		server = ""
	}
	return strings.Join([]string{string(e.Kind), server, e.Args["member"], e.Args["master"], e.Actor, what}, "\x00")
}

package heal

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

var id = record.MustServerID

// factsOf returns a volume on a, b and c, led by a, with heal_after of an hour, changed by phrases such as
// "c away 2h, c heal d".
func factsOf(t *testing.T, text string) *Facts {
	f := &Facts{Name: "v", Members: map[record.ServerID]MemberCondition{}, MinGrace: time.Second}
	r := &f.Roster
	r.Epoch.Server, r.HealAfter = id("a"), time.Hour
	for phrase := range strings.SplitSeq("a synced, b synced, c synced, "+text, ",") {
		w := append(strings.Fields(phrase), "")
		s, m := id(w[0]), f.Members[id(w[0])]
		d, _ := time.ParseDuration(w[2])
		switch w[1] {
		case "synced":
			*r = r.Admit(roster.Server{ID: s, Incarnation: record.Incarnation{1}})
		case "away", "failed", "full", "behind":
			*r, m.Trouble, m.For = r.Drop(s, false), map[string]Trouble{"away": Away, "failed": Failed, "full": Full}[w[1]], d
			m.Stalled = d
		case "hung":
			*r, m.Trouble, m.For, m.Stalled = r.Drop(s, false), Behind, d, d
		case "stalled":
			m.Stalled = d
		case "spared":
			m.Spared = true
		case "avoided":
			m.Avoided = true
		case "after":
			r.HealAfter = d
		case "unplaceable":
			f.NoServer = func(m placement.Leaver) error { return map[string]error{w[0]: errors.New("no server")}[m.ID] }
		case "added", "witness", "async", "removed":
			*r = r.Appoint(s, map[string]roster.Role{"added": roster.Copy, "witness": roster.Witness, "async": roster.Async}[w[1]])
		case "heal", "drain", "balance":
			*r, _ = r.Start(roster.Move{From: s, To: id(w[2]), Cause: map[string]roster.Cause{"heal": roster.Heal, "drain": roster.Drain, "balance": roster.Balance}[w[1]]})
		case "draining":
			m.Draining = true
		case "maintained":
			m.Maintenance = d
		case "leaving":
			m.Leaving = true
		case "unheard":
			m.MayBeLeaving = true
		case "outage":
			m.Outage = "outage"
		case "held":
			m.GraceLeft = d
		case "ordered":
			m.Command++
		case "leveled":
			f.Balance = s
		case "off":
			r.HealAfter = 0
		case "suspect":
			f.Suspect = true
		case "split":
			f.Split = true
		case "pinned":
			f.Pinned = "pinned"
		default:
			t.Fatalf("unknown phrase %q", phrase)
		}
		f.Members[s] = m
	}
	return f
}

func TestDecide(t *testing.T) {
	for _, c := range [][2]string{
		{"c behind", "rest"},
		{"c draining, c drain d, v suspect", "cancel: verify found a difference on a, from which the new copy is made"},
		{"c away 2h, c heal d, v suspect", "continue"},
		{"c away 59m", "wait 1m0s"},
		{"c away 1h", "heal c, rank 2"},
		{"b witness, c away 1h", "heal c, rank 3"},
		{"c witness, c away 1h", "heal c, rank 2"},
		{"c failed 1m", "wait 4m0s"},
		{"c full 1h", "heal c, rank 2"},
		{"c hung 1h", "heal c, rank 2"},
		{"c hung 3m, c spared", "wait 57m0s"},
		{"b witness, c hung 3m, c spared", "heal c, rank 3"},
		{"c hung 5h, c stalled 1m", "wait 2m0s"},
		{"c away 2h, c unplaceable", "block: no server"},
		{"d synced, e synced, e witness, c away 2h, e away 2h, c unplaceable", "heal e, rank 2"},
		{"v off, c away 99h", "rest"},
		{"v off, c away 1s, c ordered", "rest"},
		{"v off, c away 1s, c ordered, c ordered", "heal c, rank 2"},
		{"c away 2h, c outage", "block: outage"},
		{"c away 2h, c held 3m", "wait 3m0s"},
		{"c away 1m, c outage, c ordered", "heal c, rank 2"},
		{"c away 2h, c synced", "block: writes wait for c"},
		{"c away 2h, v split", "block: the split brain must be resolved first"},
		{"c away 2h, v pinned", "block: pinned"},
		{"d added, d away 2h", "rest"},
		{"c async, c away 2h", "rest"},
		{"d added, e added, f added, g added, c away 2h", "block: a volume cannot have more than 7 members"},

		{"c draining", "drain c, rank 1"},
		{"c leaving", "drain c, rank 1"},
		{"a leaving", "drain a, rank 1"},
		{"v off, c failed 1s, c leaving", "heal c, rank 2"},
		{"c leveled", "balance c, rank 1"},
		{"c async, c draining", "block: asynchronous copies are placed by the operator"},
		{"a draining, b draining", "hand over to [c]"},
		{"a draining, b removed, c removed", "drain a, rank 1"},
		{"b draining, c away 1m", "block: c must return or be replaced first"},
		{"b draining, c away 1h", "heal c, rank 2"},

		{"c away 2h, c maintained 3h", "wait 3h0m0s"},
		{"c away 1m, c maintained 5m", "wait 59m0s"},
		{"c failed 1h, c maintained 3h", "wait 3h0m0s"},
		{"c away 2h, c outage, c maintained 3h", "wait 3h0m0s"},
		{"c away 2h, c maintained 3h, c ordered", "heal c, rank 2"},
		{"c away 2h, b maintained 3h", "heal c, rank 2"},
		{"c away 2h, c heal d, c maintained 3h", "cancel: c is in maintenance"},
		{"c away 2h, c heal d, c maintained 3h, c ordered", "continue"},
		{"c draining, c maintained 3h", "drain c, rank 1"},
		{"a maintained 1h", "hand over to [b c]"},
		{"a maintained 1h, b maintained 1h", "hand over to [c]"},
		{"a maintained 1h, b maintained 1h, c maintained 1h", "rest"},
		{"a maintained 1h, b removed, c async", "rest"},

		{"c away 2h, c heal d", "continue"},
		{"c behind, c heal d", "continue"},
		{"c heal d", "cancel: c is back"},
		{"c heal d, d synced", "continue"},
		{"c away 2h, c heal d, d away 2m", "continue"},
		{"c away 2h, c heal d, d hung 3m", "cancel: d has made no progress for 3m0s"},
		{"c away 2h, c heal d, d away 1h, d stalled 1m", "continue"},
		{"v after 10s, c away 2h, c heal d, d hung 10s", "cancel: d has made no progress for 10s"},
		{"v after 10s, c away 2h, c heal d, d hung 10s, d avoided", "continue"},
		{"v after 10s, c away 2h, c heal d, d full 10s, d avoided", "cancel: d has had a full disk for 10s"},
		{"c away 2h, c heal d, d full 10m", "cancel: d has had a full disk for 10m0s"},
		{"c away 2h, c heal d, d draining", "cancel: d is being drained"},
		{"c draining, c drain d, d synced, d away 1s", "cancel: d has been away for 1s"},
		{"c leaving, c drain d", "continue"},
		{"c unheard, c drain d", "continue"},
		{"c drain d", "cancel: c is no longer being drained"},
		{"c draining, c drain d, b away 1h", "cancel: b must be replaced first"},
		{"a balance d", "continue"},
		{"a balance d, d synced", "hand over to [b c d]"},
	} {
		d := Decide(factsOf(t, c[0]))
		got := map[Action]string{
			Idle: "rest", Wait: fmt.Sprint("wait ", d.Left), Block: "block: " + d.Why, Continue: "continue", Cancel: "cancel: " + d.Why,
			Start: fmt.Sprintf("%v %v, rank %d", d.Move.Cause, d.Move.From, d.Rank), HandOver: fmt.Sprint("hand over to ", d.Successors),
		}[d.Action]
		if got != c[1] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}

func TestOutages(t *testing.T) {
	for _, c := range []struct {
		zones string         // one letter per server, from a on
		left  map[string]int // at which minute
		want  string
	}{
		{"xyz", map[string]int{"a": 0}, ""},
		{"xxxxxxxx", map[string]int{"a": 0, "b": 0}, ""},
		{"xxxxxxxx", map[string]int{"a": 0, "b": 5, "c": 10}, "a b c"},
		{"xxxxxxxx", map[string]int{"a": 0, "b": 5, "c": 11}, ""},
		{"xxxxxxxx", map[string]int{"a": 0, "b": 60, "c": 60, "d": 60}, "b c d"},
		{"yyxxxxxxxxxx", map[string]int{"a": 0, "b": 9, "c": 1}, "a b"},
		{"yyxxxxxxxxxx", map[string]int{"a": 0, "b": 11}, ""},
	} {
		var servers []presence
		for i, zone := range c.zones {
			name := string(rune('a' + i))
			minute, away := c.left[name]
			servers = append(servers, presence{id(name), string(zone), away, time.Duration(minute) * time.Minute})
		}
		if got := roster.Names(slices.SortedFunc(maps.Keys(outages(servers)), record.ServerID.Compare)); got != c.want {
			t.Errorf("%s, %v: got %q, want %q", c.zones, c.left, got, c.want)
		}
	}
}

func TestSlots(t *testing.T) {
	volumes := func(letters string) (list []record.VolumeID) {
		for _, b := range []byte(letters) {
			list = append(list, record.VolumeID{b})
		}
		return list
	}
	s := slots{lease: 10, warmUp: 2}
	for _, c := range []struct {
		why                   string
		now                   time.Duration
		from, running, wanted string
		rank                  Rank
		granted               string
	}{
		{"a new arbiter listens first", 0, "a", "", "uv", 1, ""},
		{"and learns of a running move", 1, "b", "x", "", 2, ""},
		{"a higher rank is waiting", 2, "a", "", "uv", 1, ""},
		{"which goes first", 2, "b", "x", "y", 2, "y"},
		{"a grant counts at once", 2, "c", "", "z", 2, ""},
		{"one move has ended", 3, "b", "y", "", 0, ""},
		{"a successor's report counts once", 3, "c", "y", "z", 2, "z"},
		{"silent masters keep their slots", 13, "a", "", "uvw", 2, ""},
		{"until their leases end", 14, "a", "", "uvw", 1, "uv"},
		{"another arbiter may have served meanwhile", 99, "a", "", "w", 1, ""},
	} {
		if got := s.request(c.now, id(c.from), SlotRequest{Running: volumes(c.running), Wanted: volumes(c.wanted), Rank: c.rank}, 2); !slices.Equal(got, volumes(c.granted)) {
			t.Errorf("%s: got %v, want %q", c.why, got, c.granted)
		}
	}
}

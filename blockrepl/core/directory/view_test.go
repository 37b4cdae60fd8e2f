package directory

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestFirstServerThatWorksActs(t *testing.T) {
	up := Link{Session: 1}
	for why, c := range map[string]struct {
		first Seen
		want  string
	}{
		"it works":            {Seen{Link: up}, "a"},
		"it is down":          {Seen{}, "b"},
		"it is a door":        {Seen{Link: up, Door: true}, "b"},
		"it lacks TLS":        {Seen{Link: Link{Session: 1, Plain: true}}, "b"},
		"it restarts forever": {Seen{Link: Link{Session: 1, Shaky: true}}, "b"},
	} {
		c.first.ID = record.MustServerID("a")
		view := View{c.first, {ID: record.MustServerID("b"), Self: true}, {ID: record.MustServerID("c"), Link: up}}
		if got := view.Acting().ID.String(); got != c.want {
			t.Errorf("%s: %s acts, want %s", why, got, c.want)
		}
	}
	if got := (View{{ID: record.MustServerID("a"), Self: true, Door: true}}).Acting(); got.Self {
		t.Error("a door acts")
	}
}

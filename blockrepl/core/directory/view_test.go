package directory

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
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

func TestOnlyLivingServersOfAnEarlierReleaseAreBehind(t *testing.T) {
	previous, present := Profile{Version: 1, Wire: wire.OldestVersion}, Profile{Version: 1, Wire: wire.Version}
	for why, c := range map[string]struct {
		server Server
		link   uint16
		want   bool
	}{
		"down, and not upgraded":     {Server{Profile: previous}, 0, true},
		"down since 0.4.0":           {Server{Profile: Profile{Version: 1}}, 0, true},
		"down, and upgraded":         {Server{Profile: present}, 0, false},
		"down, of a later release":   {Server{Profile: Profile{Version: 1, Wire: wire.Version + 1}}, 0, false},
		"upgraded a moment ago":      {Server{Profile: previous}, wire.Version, false},
		"downgraded a moment ago":    {Server{Profile: present}, wire.OldestVersion, true},
		"retired":                    {Server{Standing: Standing{State: Retired}, Profile: previous}, wire.OldestVersion, false},
		"never started":              {Server{}, 0, false},
		"joining, with an old build": {Server{Standing: Standing{State: Invited}}, wire.OldestVersion, true},
	} {
		if got := c.server.IsBehind(Link{Wire: c.link}); got != c.want {
			t.Errorf("%s: got %v, want %v", why, got, c.want)
		}
	}
}

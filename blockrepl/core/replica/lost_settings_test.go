package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

func TestMasterWhoseStoredStateLacksTheSettingsTakesThemFromAPeer(t *testing.T) {
	const settings = roster.Settings("bookmarks=daily:7")
	c := three(t, roster.Majority)
	a := c.node("a")
	a.command(func(id uint64) Event { return SetOptions{ID: id, Settings: settings} })
	c.kill("a")
	a.hard.State.Settings = ""
	c.start("a")
	c.pass(time.Second)
	for _, n := range c.nodes {
		if st := &n.r.hard.State; st.Master() != a.id || a.r.master == nil || st.Settings != settings {
			t.Errorf("%s follows %s with the settings %q", n.id, st.Master(), st.Settings)
		}
	}
}

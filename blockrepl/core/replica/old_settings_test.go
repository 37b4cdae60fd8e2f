package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestSettingsOutliveAMasterThatCannotKeepThem(t *testing.T) {
	const settings = roster.Settings("bookmarks=daily:7")
	c := three(t, roster.Majority)
	a := c.node("a")
	a.command(func(id uint64) Event { return SetOptions{ID: id, Settings: settings} })
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if st := stateIn(m); st != nil && a.old && to == a.id {
			st.Settings = ""
		}
		return []wire.Message{m}
	}
	for _, old := range []bool{true, false} {
		c.kill("a")
		a.old, a.hard.State.Settings = old, ""
		c.start("a")
		c.pass(time.Second)
		for _, n := range c.nodes {
			if st := &n.r.hard.State; st.Master() != a.id || a.r.master == nil || !n.old && st.Settings != settings {
				t.Errorf("a is old: %v; %s follows %s with the settings %q", old, n.id, st.Master(), st.Settings)
			}
		}
	}
}

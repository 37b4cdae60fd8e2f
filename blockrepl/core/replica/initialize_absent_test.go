package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

func TestMinorityCreatesNothing(t *testing.T) {
	c := newCluster(t, 3, roster.Majority)
	c.node("a").cfg.Absent = []roster.Server{{ID: c.node("b").id}, {ID: c.node("c").id}}
	c.start("a")
	c.pass(5 * time.Second)
	if !c.node("a").r.blank() {
		t.Error("one member of three has created the volume")
	}
}

// A zero incarnation matches any, so such a vote would outlive the member's disk.
func TestAbsentMemberVotesOnlyInAKnownIncarnation(t *testing.T) {
	c := newCluster(t, 5, roster.Majority)
	known, unknown := c.node("d"), c.node("e")
	c.node("a").cfg.Absent = []roster.Server{{ID: known.id, Incarnation: known.cfg.Incarnation}, {ID: unknown.id}}
	c.start("a", "b", "c")
	c.pass(time.Second)
	st, ok := c.node("a").r.InForce()
	if !ok || roster.Names(roster.IDs(st.InSync)) != "a b c" || roster.Names(roster.IDs(st.Voters())) != "a b c d" {
		t.Errorf("the roster in force is %+v", st)
	}
}

package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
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

// Server c has a link but sends nothing, like a member that lacks the volume.
func TestStatusCountsTheVotesAsTheTakeoverDoes(t *testing.T) {
	c := newCluster(t, 3, roster.Majority)
	b, absent := c.node("b"), c.node("c")
	c.node("a").cfg.Absent = []roster.Server{{ID: absent.id, Incarnation: absent.cfg.Incarnation}}
	c.start("a", "b")
	c.pass(time.Second)
	c.kill("a")
	c.mangle = func(record.ServerID, wire.Message) []wire.Message { return nil }
	c.start("c")
	c.pass(4 * time.Second)
	wantVotes := func(want int) {
		t.Helper()
		st := b.r.Status(c.now)
		if st.Votes != want || slices.ContainsFunc(st.Reasons, func(why health.Reason) bool { return why.Why == health.WhyVotes && why.Votes.Have != want }) {
			t.Errorf("status counts %d votes, want %d; its reasons are %+v", st.Votes, want, st.Reasons)
		}
	}
	wantVotes(1)
	c.mangle = nil
	c.unlink(b, absent)
	c.link(b, absent)
	c.run()
	wantVotes(2)
}

func TestOneMemberThatKnowsOfTheCreationPreventsAnother(t *testing.T) {
	for _, id := range []string{"a", "c"} {
		c := newCluster(t, 3, roster.Majority)
		c.node(id).cfg.Born = true
		c.start("a", "b", "c")
		c.pass(10 * time.Second)
		if !c.node("a").r.blank() {
			t.Errorf("the volume was created again, although %s knows that it has existed", id)
		}
	}
}

package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Regression: a slave kept reporting a resolved split brain, because the server from the other side joined
// without greeting it again.
func TestInSyncChangeClearsASlavesSplitBrain(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	s.r.peer(b.id).split, s.r.splitBy = true, b.id
	s.want(health.SplitBrain)
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: b.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget b: %+v", res)
	}
	a.step(Forget{ID: 2, Server: b.id, Undo: true})
	c.pass(2 * time.Second)
	s.want(health.Healthy)
}

// Regression: at first contact the other side's position counted as an acknowledgement, so our records were
// trimmed before the operator chose a side.
func TestSidesKeepTheirRecordsUntilOneIsChosen(t *testing.T) {
	c := newCluster(t, 2, roster.Continue)
	c.start("a", "b")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	c.unlink(a, b)
	c.pass(3 * time.Second)
	if res := b.command(func(id uint64) Event { return Promote{ID: id, OldMasterDead: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote: %+v", res)
	}
	c.pass(3 * time.Second)
	for _, n := range []*node{b, a, a} { // a ends above b
		conn := n.open("db1", 2)
		for range 5 {
			n.mustComplete(n.write(conn, 0, "on one side"))
		}
	}
	a.step(ImageSynced{Seq: a.r.applied})
	c.run()
	c.kill("a") // in its next epoch it relies on its memory of b
	c.startApart([]string{"a"}, "b")
	c.pass(5 * time.Second)
	c.link(a, b)
	c.pass(10 * time.Second)
	a.want(health.SplitBrain)
	if both := epochs.Common(a.r.journal(), b.r.journal()); a.r.Floor() > both {
		t.Errorf("a lets its records go through %d; b has those through %d", a.r.Floor(), both)
	}
}

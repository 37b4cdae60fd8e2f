package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Regression: a former copy dropped the distrust of its image once the roster named it as the witness. Made a copy
// again, it caught up from its old journal, and counted as in sync without the volume's data.
func TestWitnessWithADistrustedImageIsResyncedAsACopy(t *testing.T) {
	c := three(t, roster.Majority)
	a, w := c.node("a"), c.node("c")
	become := func(role roster.Role) {
		t.Helper()
		if res := a.command(func(id uint64) Event { return SetMember{ID: id, Server: w.id, Role: role} }); res == nil || res.Err != nil {
			t.Fatalf("make c a %v: %+v", role, res)
		}
		c.pass(5 * time.Second)
	}
	restart := func(forgot string) {
		t.Helper()
		c.kill("c")
		w.forgot = forgot
		c.start("c")
		c.pass(5 * time.Second)
		a.want(health.Healthy)
		w.want(health.Healthy)
	}
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "w1"))
	become(roster.Witness)
	restart("the image is empty")
	restart("") // the shell reports it only once
	a.mustComplete(a.write(conn, 0, "w2"))

	copies, oldEnd := 0, w.r.last.Seq
	c.show = func(n *node, e *Effects) {
		if n == w && e.Resync != nil && !e.Resync.Stop {
			copies++
		}
	}
	become(roster.Copy)
	if copies != 1 || w.hard.Resync != nil || !a.hard.State.HasInSync(w.id) {
		t.Fatalf("%d orders to copy, Hard.Resync %+v, in sync %v; want c in sync after one resync", copies, w.hard.Resync, a.hard.State.InSync)
	}
	if w.base.Seq <= oldEnd {
		t.Errorf("c's journal begins after %d; want the old one, which ended at %d, dropped", w.base.Seq, oldEnd)
	}
	w.want(health.Healthy)
}

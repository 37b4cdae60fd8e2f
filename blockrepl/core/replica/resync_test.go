package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// copying returns a master a and a slave b in the middle of a resync.
func copying(t *testing.T) (c *cluster, a, b *node) {
	c = newCluster(t, 2, roster.Suspend)
	c.start("a")
	a, b = c.node("a"), c.node("b")
	if res := a.command(func(id uint64) Event { return Init{ID: id} }); res == nil || res.Err != nil {
		t.Fatalf("init: %+v", res)
	}
	a.mustComplete(a.write(a.open("db1", 0), 0, "x"))
	b.slowCopy = true
	return c, a, b
}

// Regression: a slave that was silent at the start of its resync was marked Down, then mistaken for catching
// up, and admitted with nothing copied.
func TestSlaveSilentAtResyncStartIsNotAdmitted(t *testing.T) {
	c, a, b := copying(t)
	silent := false
	var late []wire.Message
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Joined); ok {
			silent = true
		}
		if silent && to == a.id {
			late = append(late, m)
			return nil
		}
		return []wire.Message{m}
	}
	c.start("b")
	c.pass(3 * time.Second)
	if p := a.r.peer(b.id); len(late) == 0 || p.state != health.Down {
		t.Fatalf("%d answers are late, b is %v; want one that is silent", len(late), p.state)
	}
	c.mangle = nil
	for _, m := range late {
		a.step(Received{b.id, a.links[b.id], m})
		c.run()
		if h := &a.r.hard; !a.r.master.lead.Settled() || inSync(&h.State, b.id) {
			t.Fatalf("a admits b in %+v after %T\n%q", h.State, m, a.notes)
		}
	}
	b.want(health.Resyncing)
	b.step(ResyncProgress{Task: b.tasks[0].ID, Offset: b.tasks[0].Size, Applied: a.r.applied, Done: true})
	c.pass(time.Second)
	a.want(health.Healthy)
	b.want(health.Healthy)
}

// A slave called its resync ended before that was durable. After a crash it would have
// been in sync and not promotable.
func TestEndOfAResyncIsAnnouncedOnlyWhenDurable(t *testing.T) {
	c, a, b := copying(t)
	c.start("b")
	c.pass(time.Second)
	c.show = func(n *node, e *Effects) { n.frozen = n.frozen || n == b && e.SyncImage != 0 }
	b.step(ResyncProgress{Task: b.tasks[0].ID, Offset: b.tasks[0].Size, Applied: a.r.applied, Done: true})
	c.run()
	c.pass(time.Second)
	if b.r.hard.Resync != nil || len(b.waiting) == 0 {
		t.Fatalf("Hard.Resync %+v, %d batches not durable; want it gone and not durably so", b.r.hard.Resync, len(b.waiting))
	}
	if h := &a.r.hard; !a.r.master.lead.Settled() || inSync(&h.State, b.id) {
		t.Fatalf("a admits b in %+v", h.State)
	}
	c.show, b.frozen = nil, false
	for _, id := range b.waiting {
		b.step(Stored{id})
	}
	c.pass(time.Second)
	a.want(health.Healthy)
	b.want(health.Healthy)
}

// A server promised an epoch, and came back as an old copy of itself in the middle of a
// resync: the epoch waited for it, its resync for the epoch, and status named nothing.
func TestStatusAdvisesForgetWhenAnEpochWaitsForAResync(t *testing.T) {
	c := newCluster(t, 2, roster.Suspend)
	c.start("a", "b")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	a.mustComplete(a.write(a.open("db1", 0), 0, "x"))
	c.pass(time.Second)
	c.kill("a")
	c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Join); ok {
			return nil
		}
		return []wire.Message{m}
	}
	c.start("a")
	c.pass(time.Second)
	if a.r.role() != wire.RoleMaster || a.r.master.serving {
		t.Fatalf("a is %v; want a master that waits for b", a.r.role())
	}
	c.kill("b")
	b.hard.Resync, b.hard.Checkpoint, b.slowCopy = &saved.Resync{Base: 1, High: 1}, 0, true
	c.mangle = nil
	c.start("b")
	c.pass(3 * time.Second)
	if v := a.r.Status(c.now); v.State != health.Suspended || steps(v.Next) != "forget b, to resync" {
		t.Fatalf("a: %s: %s; next: %s", v.State, facts(v.Reasons), steps(v.Next))
	}
	b.slowCopy = false
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: b.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget b: %+v", res)
	}
	c.pass(5 * time.Second)
	a.want(health.Healthy)
	b.want(health.Healthy)
}

// A slave dies after it has recorded the last extent as copied, with no record left to apply. Bug: it stayed
// in the resync until a client wrote something.
func TestResyncWithoutRecordsEndsAfterARestart(t *testing.T) {
	c, a, b := copying(t)
	c.start("b")
	c.pass(time.Second)
	asked := false
	c.show = func(n *node, e *Effects) {
		if n == b && e.SyncImage != 0 {
			asked, e.SyncImage = true, 0 // it dies before
		}
	}
	b.step(ResyncProgress{Task: b.tasks[0].ID, Offset: b.tasks[0].Size, Applied: a.r.applied, Done: true})
	c.run()
	if !asked || b.hard.Resync == nil || b.hard.Resync.Target == 0 {
		t.Fatalf("asked for an fsync: %v, Hard.Resync %+v; want one whose extents are copied", asked, b.hard.Resync)
	}
	c.show = nil
	c.kill("b")
	c.start("b")
	c.pass(3 * time.Second)
	b.want(health.Healthy)
	a.want(health.Healthy)
}

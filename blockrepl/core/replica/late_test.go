package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Regression: a late greeting revealed a slave's data loss after it had joined. Its master never found out
// and kept it in sync.
func TestSlaveIsResyncedAfterLateDiscoveryOfDataLoss(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	a.mustComplete(a.write(a.open("db1", 0), 0, "x"))
	c.pass(time.Second)
	g := b.r.statusMessage()
	g.Committed = s.r.last.Seq + 1
	s.step(Received{b.id, s.links[b.id], g})
	c.run()
	s.want(health.Diverged)
	c.pass(time.Second)
	a.want(health.Suspended)
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: s.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget a server that lost records: %+v", res)
	}
	c.pass(5 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
	if s.base.Seq == 0 {
		t.Fatal("c is in sync again and was not resynced")
	}
}

// Records that another master began without do not count as lost by this journal.
func TestAbandonedRecordsDoNotCountAsDataLoss(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	g := a.r.statusMessage()
	c.kill("a")
	c.pass(3 * time.Second)
	if res := b.command(func(n uint64) Event { return Promote{ID: n} }); res == nil || res.Err != nil {
		t.Fatalf("promote b: %+v", res)
	}
	c.start("a")
	g.Committed = s.r.last.Seq + 1
	s.step(Received{a.id, s.links[a.id], g})
	c.run()
	if s.r.distrustReason != "" {
		t.Fatalf("c: %s", s.r.distrustReason)
	}
}

// Bug: a resync continued under the next master, and kept extents from the previous one, whose last records
// had been abandoned.
func TestResyncRestartsAfterItsCopiedDataWasDiscarded(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	c.kill("c")
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: s.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget c: %+v", res)
	}
	s.hard, s.log, s.clientMap, s.memory, s.slowCopy = saved.Hard{}, nil, writers.ClientMap{}, nil, true
	s.cfg.Incarnation[9]++
	c.start("c")
	c.pass(time.Second)
	if len(s.tasks) != 1 {
		t.Fatalf("%d orders to copy; want 1", len(s.tasks))
	}
	s.step(ResyncProgress{Task: s.tasks[0].ID, Offset: 4096, Applied: 50})
	c.run()
	c.kill("a")
	c.pass(3 * time.Second)
	if res := b.command(func(n uint64) Event { return Promote{ID: n, OldMasterDead: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote b: %+v", res)
	}
	c.pass(time.Second)
	if k := len(s.tasks); k != 2 || s.tasks[1].From != 0 || s.tasks[1].High >= 50 {
		t.Fatalf("orders to copy: %+v; want a second one from the beginning", s.tasks)
	}
}

// Regression: an in-sync server lost its tail in a blackout, and the master had trimmed those records. The
// epoch and the resync waited for each other, and status did not advise forget.
func TestStatusAdvisesForgetWhenNeededRecordsAreTrimmed(t *testing.T) {
	c := newCluster(t, 2, roster.Suspend)
	c.start("a", "b")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	conn := a.open("db1", 0)
	for range 4 {
		a.mustComplete(a.write(conn, 0, "x"))
	}
	c.pass(time.Second)
	c.kill("a")
	c.kill("b")
	last := a.log[len(a.log)-1].Pos()
	a.hard.Checkpoint, a.base, a.log, a.memory = last.Seq, last, nil, nil
	b.log, b.memory = b.log[:len(b.log)-2], nil
	b.hard.Checkpoint = 0
	// It had been out, and had not noted yet that it was in sync again: so it does
	// not know itself that it must have acknowledged them.
	b.hard.State = without(b.hard.State, b.id)
	a.hard.State.Number = b.hard.State.Number + 1
	c.start("a", "b")
	c.pass(3 * time.Second)
	if v := a.r.Status(c.now); v.State != health.Suspended || steps(v.Next) != "forget b, to resync" {
		t.Fatalf("%s: %s; next: %s", v.State, facts(v.Reasons), steps(v.Next))
	}
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: b.id, Force: true} }); res == nil || res.Err != nil {
		t.Fatalf("forget b: %+v", res)
	}
	c.pass(3 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
}

// A server dies after it has applied records beyond its resync's target, but before it has cleared Hard.Resync.
// Bug: when those records were abandoned, it resumed from Hard.Resync with an image that held them.
func TestResyncRestartsIfImageIsPastItsTarget(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	c.pass(time.Second)
	end := a.r.last.Seq
	for _, out := range []*node{s, b} {
		c.kill(out.id.String())
		if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: out.id, Force: true} }); res == nil || res.Err != nil {
			t.Fatalf("forget %v: %+v", out.id, res)
		}
	}
	a.mustComplete(a.write(conn, 0, "y"))
	c.kill("a")
	s.hard, s.log = a.hard, a.log
	s.hard.Checkpoint, s.hard.Resync = 0, &saved.Resync{Target: end - 1, High: end - 1, Offset: 1 << 20}
	s.slowCopy = true
	c.start("b", "c")
	c.pass(time.Second)
	if res := b.command(func(n uint64) Event { return Promote{ID: n, AcceptLoss: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote b: %+v", res)
	}
	c.pass(time.Second)
	if len(s.tasks) != 1 || s.tasks[0].From != 0 || s.base.Seq < end {
		t.Fatalf("orders to copy: %+v, journal behind %v, state %+v; want the whole image copied anew", s.tasks, s.base, s.hard.Resync)
	}
}

// Regression: a slave forwards before its Joined is durable. Forwards that arrived before the master served
// were dropped and never resent.
func TestForwardBeforeJoinedIsNumberedWhenTheMasterServes(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	c.kill("c")
	c.pass(3 * time.Second)
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: s.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget c: %+v", res)
	}
	c.kill("a")
	c.kill("b")
	c.start("c")
	conn := s.open("db1", 0)
	op := s.write(conn, 0, "w1") // waits for a master
	b.frozen, s.frozen = true, true
	c.start("a", "b")
	// a's candidacy: b's promise must become durable, then b's Joined is slow.
	for range 200 {
		c.pass(10 * time.Millisecond)
		if a.r.role() == wire.RoleMaster {
			break
		}
		for _, id := range b.waiting {
			b.step(Stored{id})
		}
		b.waiting = nil
		c.run()
	}
	if a.r.role() != wire.RoleMaster || a.r.master.serving {
		t.Fatalf("a is %v", a.r.role())
	}
	c.pass(1500 * time.Millisecond)
	b.frozen = false
	for _, id := range b.waiting {
		b.step(Stored{id})
	}
	b.waiting = nil
	c.pass(500 * time.Millisecond)
	s.frozen = false
	for _, id := range s.waiting {
		s.step(Stored{id})
	}
	s.waiting = nil
	c.pass(20 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
	s.mustComplete(op)
}

// A slave that looked up the sum for a Join while its old master still sent it records
// dropped the Join without an answer, and the new master waited for that for ever.
func TestJoinIsAnsweredIfJournalGrowsDuringLookup(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	c.pass(time.Second)
	c.unlink(a, b)
	c.unlink(b, s)
	c.run()
	if res := b.command(func(n uint64) Event { return Promote{ID: n, OldMasterDead: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote b: %+v", res)
	}
	// a is unaware. Its new records reach c but are not committed.
	submit := func(n int) {
		var ops []*Op
		for range n {
			ops = append(ops, &Op{Conn: conn, Rec: record.NewWrite(0, []byte("y"))})
		}
		a.step(Submit{ops})
	}
	for range 70 {
		submit(1000)
		c.run()
	}
	joins := 0
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Join); ok && to == s.id {
			if joins++; joins == 1 {
				submit(1)
			}
		}
		return []wire.Message{m}
	}
	c.link(b, s)
	c.run()
	c.pass(time.Minute)
	if s.r.hard.Following.Server != b.id {
		t.Fatalf("c follows %v; b sent %d joins, is joining %v; b is %s: %s, next %q", s.r.hard.Following, joins, b.r.peer(s.id).joining,
			b.r.Status(c.now).State, facts(b.r.Status(c.now).Reasons), steps(b.r.Status(c.now).Next))
	}
}

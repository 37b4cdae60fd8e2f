package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A server whose disk hangs is not silent: it answers heartbeats and acknowledges nothing.

// A slave whose disk hangs while many small records come (a slave that catches up is
// sent them as fast as the link takes them) panicked at the next greeting: the sum of
// its last durable record had left the ring of recent sums.
func TestSlaveSendsItsStatusWhileManyRecordsAreNotDurable(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	c.kill("c")
	c.pass(3 * time.Second)
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: s.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget c: %+v", res)
	}
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	c.start("c")
	// c is about to be admitted; its disk hangs before.
	s.frozen = true
	var last *Op
	for range 70 { // 70 of the 512 batches that the shell queues for the disk
		var ops []*Op
		for range 1000 {
			last = &Op{Conn: conn, Rec: record.NewWrite(0, []byte("y"))}
			ops = append(ops, last)
		}
		a.step(Submit{ops})
		c.run()
	}
	if s.r.last.Seq-s.r.durable < tail.SumsMax {
		t.Fatalf("c holds %d, durable %d; want more than %d records between", s.r.last.Seq, s.r.durable, tail.SumsMax)
	}
	defer func() {
		if p := recover(); p != nil {
			t.Fatalf("c panics: %v", p)
		}
	}()
	c.unlink(b, s)
	c.link(b, s) // any new link, Query, Prepare asks for a greeting
	c.run()
}

// Regression: writes waited forever for a slave whose disk hung just before its admission, and no command
// released them.
func TestWritesDoNotWaitForSlaveHungDuringAdmission(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, s := c.node("a"), c.node("c")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	c.kill("c")
	c.pass(3 * time.Second)
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: s.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget c: %+v", res)
	}
	for range 10 {
		a.mustComplete(a.write(conn, 0, "x"))
	}
	// Its disk hangs right after Joined is durable.
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Joined); ok {
			s.frozen = true
		}
		return []wire.Message{m}
	}
	c.start("c")
	c.pass(time.Second)
	op := a.write(conn, 0, "y")
	c.pass(time.Minute)
	if ok, _ := a.completed(op); !ok {
		v := a.r.Status(c.now)
		res := a.command(func(n uint64) Event { return Forget{ID: n, Server: s.id, Force: true} })
		t.Fatalf("a write waits for c, which is not in sync; status is %s, %q, next %q; forget: %v", v.State, facts(v.Reasons), steps(v.Next), res.Err)
	}
}

// Regression: under on_degraded = continue a master readmitted a slave on a delayed, old acknowledgement. The
// slave may have promised another epoch since, so commits could be lost silently.
func TestStaleAckDoesNotReadmitASlave(t *testing.T) {
	c := newCluster(t, 2, roster.Continue)
	c.start("a", "b")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	c.kill("a")
	var kept []wire.Message
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		switch m.(type) {
		case *wire.Ack, *wire.HeartbeatAck:
			if a.r.master != nil && a.r.master.lead.Settled() && inSync(&a.r.hard.State, b.id) {
				kept = append(kept, m)
			}
			return nil
		}
		return []wire.Message{m}
	}
	c.start("a")
	c.pass(5 * time.Second)
	if !a.r.master.serving || inSync(&a.r.hard.State, b.id) || len(kept) == 0 {
		t.Fatalf("a serves: %v, in sync are %v, kept are %d messages; want it to continue without b", a.r.master.serving, a.r.hard.State.InSync, len(kept))
	}
	c.mangle = nil
	for _, m := range kept {
		a.step(Received{b.id, a.links[b.id], m})
	}
	if !a.r.master.lead.Settled() || a.r.writesWaitFor(b.id) {
		t.Error("b is taken back by what it said before a continued without it")
	}
	c.pass(5 * time.Second)
	a.want(health.Healthy)
}

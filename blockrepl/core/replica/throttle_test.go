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

// slowLink delivers one record to b per interval, and b's replies after it.
type slowLink struct {
	each  time.Duration
	free  Time       // it is free again then
	sent  record.Seq // the last record delivered
	under []late
	heard record.Pos
}

type late struct {
	due Time
	ack *wire.Ack
}

func (l *slowLink) mangle(c *cluster, to record.ServerID, m wire.Message) []wire.Message {
	if beat, ok := m.(*wire.HeartbeatAck); ok && to == c.nodes[0].id {
		beat.Durable = l.heard // it does not overtake
	}
	ack, ok := m.(*wire.Ack)
	if !ok || to != c.nodes[0].id {
		return []wire.Message{m}
	}
	for l.sent < ack.Durable.Seq { // acknowledged in parts, as frames are
		part := *ack
		part.Durable.Seq = min(ack.Durable.Seq, l.sent+100)
		part.Durable.Sum, _ = c.nodes[1].r.sums.At(part.Durable.Seq)
		l.free = max(l.free, c.now).Add(l.each * time.Duration(part.Durable.Seq-l.sent))
		l.sent = part.Durable.Seq
		l.under = append(l.under, late{l.free, &part})
	}
	return nil
}

func (l *slowLink) deliver(a, b *node) {
	for len(l.under) > 0 && l.under[0].due <= a.c.now {
		l.heard = l.under[0].ack.Durable
		a.step(Received{b.id, a.links[b.id], l.under[0].ack})
		l.under = l.under[1:]
	}
	a.c.run()
}

// overload is a master whose clients write 2000 records a second, with a peer that is far more than liveLag
// behind and stores 500 a second.
type overload struct {
	a, b  *node
	link  slowLink
	conn  uint64
	under []*Op
	wrote record.Seq // in the last second
}

func newOverload(t *testing.T) *overload {
	c := newCluster(t, 2, roster.Continue)
	c.start("a", "b")
	c.pass(time.Second)
	w := &overload{a: c.node("a"), b: c.node("b"), link: slowLink{each: 2 * time.Millisecond}}
	w.conn = w.a.open("db1", 0)
	c.kill("b")
	c.pass(3 * time.Second)
	for range liveLag + 4000 {
		w.a.mustComplete(w.a.write(w.conn, 0, "alone"))
	}
	w.link.free, w.link.sent = c.now, w.b.hard.Match
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message { return w.link.mangle(c, to, m) }
	c.start("b")
	return w
}

func (w *overload) done(op *Op) bool { ok, _ := w.a.completed(op); return ok }

// pass runs for a second, with clients writing as fast as allowed.
func (w *overload) pass() {
	first := w.a.r.last.Seq
	for range 100 {
		w.under = slices.DeleteFunc(w.under, w.done)
		for n := 0; n < 20 && len(w.under) < 20; n++ {
			if op := w.a.write(w.conn, 0, "x"); !w.done(op) {
				w.under = append(w.under, op)
			}
		}
		w.a.c.pass(10 * time.Millisecond)
		w.link.deliver(w.a, w.b)
	}
	w.wrote = w.a.r.last.Seq - first
}

// Bug: after a long absence, a server that stored records more slowly than clients wrote them never caught up.
func TestSlowServerCatchesUpUnderThrottling(t *testing.T) {
	w := newOverload(t)
	slowed := 0
	for s := 0; !inSync(&w.a.r.hard.State, w.b.id); s++ {
		if s > 300 {
			t.Fatalf("b lacks %d records after %d s; clients wrote %d in the last one: %+v", w.a.r.last.Seq-w.a.r.peer(w.b.id).durable, s, w.wrote, w.a.r.peer(w.b.id).catchUp)
		}
		w.pass()
		if w.wrote < 1000 {
			slowed++
		}
		if w.wrote < 250 && !w.a.r.writesWaitFor(w.b.id) { // half of b's rate
			t.Errorf("clients wrote %d records in second %d", w.wrote, s)
		}
	}
	t.Logf("clients were slowed down for %d s", slowed)
	w.pass()
	if w.a.r.master.throttle.Rate != 0 {
		t.Error("clients are slowed down for a server in sync")
	}
}

// Clients are not throttled for a server that the operator excluded.
func TestForgetEndsThrottling(t *testing.T) {
	w := newOverload(t)
	for s := 0; w.a.r.master.throttle.Rate == 0; s++ {
		if s > 60 {
			t.Fatal("clients are not slowed down")
		}
		w.pass()
	}
	w.pass()
	if v := w.a.r.Status(w.a.c.now); v.State != health.Degraded || w.wrote > 500 {
		t.Errorf("clients wrote %d records in a second beside a server that takes 500; %s, %s", w.wrote, v.State, facts(v.Reasons))
	} else {
		t.Log(facts(v.Reasons))
	}
	if res := w.a.command(func(id uint64) Event { return Forget{ID: id, Server: w.b.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget b: %+v", res)
	}
	for range 30 {
		if w.pass(); w.wrote < 1900 {
			t.Fatalf("clients wrote %d records in a second after b was forgotten", w.wrote)
		}
	}
}

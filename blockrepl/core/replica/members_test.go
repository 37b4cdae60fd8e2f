package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A slave that lacked few records of many bytes was waited for: one write took as long
// as hundreds of megabytes to it.
func TestWritesDoNotWaitForSlaveWithLargeBacklog(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	for _, n := range c.nodes {
		n.cfg.Create.Size = 1 << 30
	}
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, s := c.node("a"), c.node("c")
	c.kill("c")
	if res := a.command(func(n uint64) Event { return Forget{ID: n, Server: s.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget c: %+v", res)
	}
	conn := a.open("db1", 0)
	big := func(i int) *Op {
		data := record.Alloc(1 << 20)
		for j := range data {
			data[j] = byte(j*j>>7 + i*j)
		}
		op := &Op{Conn: conn, Rec: record.NewWrite(int64(i)<<20, data)}
		a.step(Submit{[]*Op{op}})
		c.run()
		return op
	}
	for i := range 2 * liveLagBytes >> 20 {
		a.mustComplete(big(i))
	}
	c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
		switch m := m.(type) {
		case *wire.Ack:
			if m.Incarnation == s.cfg.Incarnation {
				return nil
			}
		case *wire.HeartbeatAck:
			if m.Incarnation == s.cfg.Incarnation {
				return nil
			}
		}
		return []wire.Message{m}
	}
	c.start("c")
	c.pass(time.Second)
	if p := a.r.peer(s.id); !p.joined || p.state != health.CatchUp || a.r.writesWaitFor(s.id) {
		t.Fatalf("c is %v, waited for %v; want one that catches up", p.state, a.r.writesWaitFor(s.id))
	}
	a.mustComplete(big(0))
	c.mangle = nil
	c.pass(2 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
}

// Bug: a slave still reported its silent old master as down after that server had returned as a slave.
func TestSlaveSeesThatAnOldMasterIsBack(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b, third := c.node("a"), c.node("b"), c.node("c")
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message { // c receives nothing from a
		if _, beat := m.(*wire.Heartbeat); beat && to == third.id {
			return nil
		}
		return []wire.Message{m}
	}
	c.pass(5 * time.Second)
	c.mangle = nil
	if res := b.command(func(id uint64) Event { return Promote{ID: id} }); res == nil || res.Err != nil {
		t.Fatalf("promote b: %+v", res)
	}
	c.pass(time.Second)
	third.step(Received{a.id, third.links[a.id], &wire.Heartbeat{}}) // as over every idle link
	c.pass(time.Second)
	if p := third.r.peer(a.id); p.state != health.Live {
		t.Errorf("c calls a %v: %s", p.state, p.reason)
	}
}

package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// clear submits a trim whose extent its server saw to be a hole at number at.
func (n *node) clear(conn uint64, at record.Seq) *Op {
	op := &Op{Conn: conn, Rec: record.NewTrim(4096, 65536), ZeroAt: at}
	n.step(Submit{[]*Op{op}})
	n.c.run()
	return op
}

func TestTrimOfAHoleNeedsNoRecord(t *testing.T) {
	for _, at := range []string{"a", "b"} { // the master, a slave
		c := three(t, roster.Suspend)
		n := c.node(at)
		conn := n.open("db1", 0)
		before := n.r.last.Seq
		n.mustComplete(n.clear(conn, before))
		last := n.r.last.Seq
		if last == before || n.r.clientMaps.Applied.Holder() == nil {
			t.Fatalf("on %s the first change of a client does not attach it", at)
		}
		for range 3 {
			n.mustComplete(n.clear(conn, last))
		}
		if got := c.node("a").r.last.Seq; got != last {
			t.Errorf("on %s it got number %d", at, got)
		}
	}
}

// A slave's view is stale: the master may have numbered a write since.
func TestTrimOnASlaveIsNumberedUnlessTheMasterAgrees(t *testing.T) {
	for _, tc := range []struct {
		name string
		meet func(c *cluster, other uint64, m wire.Message) (lost bool)
	}{
		{"a write came before it at the master", func(c *cluster, other uint64, m wire.Message) bool {
			if _, ok := m.(*wire.Forward); ok {
				c.node("a").step(Submit{[]*Op{{Conn: other, Rec: record.NewWrite(4096, []byte("x"))}}})
			}
			return false
		}},
		{"the master has no lease", func(c *cluster, _ uint64, m wire.Message) bool {
			if _, ok := m.(*wire.Forward); ok {
				c.unlink(c.node("a"), c.node("c"))
			}
			return false
		}},
		{"what the slave saw is lost", func(_ *cluster, _ uint64, m wire.Message) bool {
			_, ok := m.(*wire.Zeroes)
			return ok
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newCluster(t, 3, roster.Suspend)
			for _, n := range c.nodes {
				n.cfg.Create.Shared = true
			}
			c.start("a", "b", "c")
			c.pass(time.Second)
			a, b := c.node("a"), c.node("b")
			other, conn := a.open("db2", 0), b.open("db1", 0)
			a.mustComplete(a.write(other, 0, "x"))
			b.mustComplete(b.write(conn, 0, "x"))
			c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
				if tc.meet(c, other, m) {
					return nil
				}
				return []wire.Message{m}
			}
			op := b.clear(conn, b.r.last.Seq)
			c.mangle = nil
			if a.links[c.node("c").id] == 0 {
				b.mustWait(op)
				c.link(a, c.node("c"))
			}
			c.pass(time.Second)
			b.mustComplete(op)
			if got := a.log[len(a.log)-1]; got.Kind != record.KindTrim {
				t.Errorf("the last record is a %v, want the trim", got.Kind)
			}
		})
	}
}

func TestTrimIsNumberedUnlessProvablyANoOp(t *testing.T) {
	write := func(a *node, conn uint64, off int64) record.Seq {
		at := a.r.last.Seq
		a.mustComplete(a.write(conn, off, "x"))
		return at
	}
	for _, tc := range []struct {
		name string
		then func(c *cluster, a *node, conn uint64) (seen record.Seq)
		want string
	}{
		{"nobody looked", func(*cluster, *node, uint64) record.Seq { return 0 }, "numbered"},
		{"a write came there after the look", func(_ *cluster, a *node, conn uint64) record.Seq { return write(a, conn, 4096) }, "numbered"},
		{"a write came elsewhere after the look", func(_ *cluster, a *node, conn uint64) record.Seq { return write(a, conn, 0) }, "done"},
		{"a write there is not committed yet", func(c *cluster, a *node, conn uint64) record.Seq {
			at := a.r.last.Seq
			c.node("b").frozen = true
			a.mustWait(a.write(conn, 4096, "x"))
			return at
		}, "waits"},
		{"the look was long ago", func(_ *cluster, a *node, conn uint64) record.Seq {
			at := write(a, conn, 0)
			for range 2 * tail.RecentMax {
				write(a, conn, 0)
			}
			return at
		}, "numbered"},
		// Another server may have been promoted, and have written there.
		{"there is no lease", func(c *cluster, a *node, _ uint64) record.Seq {
			c.unlink(a, c.node("b"))
			return a.r.last.Seq
		}, "waits"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := three(t, roster.Suspend)
			a := c.node("a")
			conn := a.open("db1", 0)
			a.mustComplete(a.write(conn, 0, "x"))
			seen := tc.then(c, a, conn)
			last := a.r.last.Seq
			op := a.clear(conn, seen)
			got := "waits"
			if done, _ := a.completed(op); done {
				got = "done"
			}
			if got == "done" && a.r.last.Seq != last {
				got = "numbered"
			}
			if got != tc.want {
				t.Errorf("it is %s, want %s", got, tc.want)
			}
		})
	}
}

// A trim waited for a master, and the next one has different records.
func TestQueuedTrimDiscardsItsHoleCheck(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	conn := b.open("db1", 0)
	b.mustComplete(b.write(conn, 0, "x"))
	c.kill("a")
	c.pass(time.Second)
	op := b.clear(conn, b.r.last.Seq)
	b.mustWait(op)
	if op.ZeroAt != 0 {
		t.Error("the look is still believed")
	}
	c.start("a")
	c.pass(3 * time.Second)
	b.mustComplete(op)
	if got := a.log[len(a.log)-1].Kind; got != record.KindTrim {
		t.Errorf("the last record is a %v, want the trim", got)
	}
}

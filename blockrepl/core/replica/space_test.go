package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A change that its client abandoned while it waited for space is not numbered when space is freed.
func TestChangeWaitingForSpaceIsDroppedWithItsGeneration(t *testing.T) {
	c := newCluster(t, 2, roster.Suspend)
	c.start("a", "b")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	old := b.open("db", 1)
	b.step(Submit{[]*Op{{Conn: old, Rec: newWrite(0, "w1")}}})
	c.pass(time.Second)
	a.step(Space{Free: 1})
	stale := &Op{Conn: old, Rec: newWrite(0, "stale")}
	b.step(Submit{[]*Op{stale}})
	c.pass(time.Second)
	fresh := a.open("db", 2) // the client goes to the other server
	op := &Op{Conn: fresh, Rec: newWrite(0, "fresh")}
	a.step(Submit{[]*Op{op}})
	c.pass(time.Second)
	a.step(Space{Free: 1 << 40})
	c.pass(time.Second)
	if err, done := a.done[op.Rec.Operation]; !done || err != nil {
		t.Errorf("the newer change: done %v, %v", done, err)
	}
	for _, rec := range a.log {
		if rec.Attachment == stale.Rec.Attachment && rec.Operation == stale.Rec.Operation && rec.Kind == record.KindWrite {
			t.Errorf("the change that its client had given up got number %d", rec.Seq)
		}
	}
}

// A client resends over a new connection. The first copy, still waiting for space on the master, must not be
// ordered after the client's later writes.
func TestSmallChangeDoesNotOvertakeAnOverlappingLargeOne(t *testing.T) {
	large := make([]byte, 64<<10)
	for i := range large {
		large[i] = byte(i*i>>7 ^ i*31)
	}
	for _, at := range []string{"a", "b"} { // the master, a slave
		c := newCluster(t, 2, roster.Suspend)
		c.start("a", "b")
		c.pass(time.Second)
		a, n := c.node("a"), c.node(at)
		conn := n.open("db", 1)
		n.mustComplete(n.write(conn, 0, "first"))
		a.step(Space{Free: SpaceReserve + 32<<10})
		write := func(off int64, p []byte) *Op {
			op := &Op{Conn: conn, Rec: record.NewWrite(off, p)}
			n.step(Submit{[]*Op{op}})
			c.pass(100 * time.Millisecond)
			return op
		}
		old, elsewhere, again := write(4096, large), write(0, []byte("x")), write(8192, []byte("x"))
		n.mustComplete(elsewhere)
		n.mustWait(old)
		n.mustWait(again)
		a.step(Space{Free: 1 << 40})
		c.pass(time.Second)
		n.mustComplete(old)
		n.mustComplete(again)
		if old.seq >= again.seq {
			t.Errorf("on %s the older change got number %d, the newer one %d", at, old.seq, again.seq)
		}
	}
}

// The free space suffices for small changes but not for a large one. Bug: that change waited for seconds while
// the status was healthy.
func TestStatusNamesTheSpaceThatALargeChangeNeeds(t *testing.T) {
	large := make([]byte, 64<<10)
	for i := range large {
		large[i] = byte(i*i>>7 ^ i*31)
	}
	for _, at := range []string{"a", "b"} { // the master, a slave
		c := newCluster(t, 2, roster.Suspend)
		c.start("a", "b")
		c.pass(time.Second)
		a, b, n := c.node("a"), c.node("b"), c.node(at)
		conn := n.open("db", 1)
		b.step(Space{Free: SpaceReserve + 32<<10, Disk: wire.Disk{Free: 116 << 20, Need: 116 << 20, Path: "/srv/b"}})
		c.pass(time.Second)
		a.want(health.Healthy)
		op := &Op{Conn: conn, Rec: record.NewWrite(4096, large)}
		n.step(Submit{[]*Op{op}})
		c.pass(100 * time.Millisecond)
		n.mustWait(op)
		if v := a.r.Status(c.now); v.State != health.Suspended || facts(v.Reasons) != "no-space b, 116 of 116 MiB in /srv/b" {
			t.Errorf("a write of 64 KiB on %s waits for space on b; the master is %s: %s", at, v.State, facts(v.Reasons))
		}
	}
}

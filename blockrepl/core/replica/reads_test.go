package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: after a server had stopped gracefully, reads on the master waited for its lease.
func TestReadsContinueAfterAGracefulStop(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	read := func(id uint64) bool {
		a.step(Read{ID: id})
		c.pass(3 * time.Second)
		return a.reads[id]
	}
	if res := b.command(func(id uint64) Event { return Stop{ID: id, Handover: true} }); res == nil || res.Err != nil {
		t.Fatalf("stop: %+v", res)
	}
	if b.hard.Vow != a.r.epoch() || b.r.Vow() != b.hard.Vow {
		t.Fatalf("the vow is of epoch %v, durable %v; the master's is %v", b.r.Vow(), b.hard.Vow, a.r.epoch())
	}
	b.deliver(a.id, b.links[a.id], &wire.Leaving{Reason: "stops", Restart: true, Vow: b.r.Vow()})
	c.run()
	c.kill("b")
	if !read(1) {
		t.Error("a read waits for a server that has stopped gracefully")
	}
	op := a.write(conn, 0, "y")
	a.mustWait(op)

	// It keeps its vow while it has not followed the master again.
	c.kill("b")
	a.up = false // in no reach of b, and alive
	c.start("b")
	a.up = true
	res := b.command(func(id uint64) Event { return Promote{ID: id} })
	if res == nil || !errors.Is(res.Err, ErrRefused) || res.Report.Needs != "old-master-dead" {
		t.Errorf("promote behind the back of the master: %+v", res)
	}
	c.link(a, b)
	c.pass(time.Second)
	a.mustComplete(op)
	if !b.hard.Vow.IsZero() {
		t.Errorf("b follows the master again and has still vowed %v", b.hard.Vow)
	}

	c.kill("b") // without a word
	if read(2) {
		t.Error("a read continued without the lease of a server that may be promoted")
	}
}

// hide cuts a server off so that the others notice at once and it does only by its clock.
func (c *cluster) hide(id string) {
	h := c.node(id)
	for _, n := range c.nodes {
		if s := n.links[h.id]; n != h && s != 0 {
			n.step(LinkDown{h.id, s, "cut"})
			delete(n.links, h.id)
		}
	}
	c.run()
}

// promoteDuringLease promotes b while the isolated a holds a lease, and completes a write on b. By then a must
// have stopped serving reads.
func (c *cluster) promoteDuringLease(b, a *node) {
	c.t.Helper()
	if c.now >= a.r.Lease() {
		c.t.Fatal("a has no lease")
	}
	commandID++
	id := commandID
	b.step(Promote{ID: id})
	for range 2000 {
		if _, ok := b.results[id]; ok {
			break
		}
		c.pass(10 * time.Millisecond)
	}
	if res, ok := b.results[id]; !ok || res.Err != nil {
		c.t.Fatalf("promote b: %v, %+v", ok, res)
	}
	b.mustComplete(b.write(b.open("db1", 2), 0, "new"))
	if left := a.r.Lease().Sub(c.now); left > 0 {
		c.t.Fatalf("a reads for another %v, and b has completed a write", left)
	}
}

// While peer_timeout is changed server by server (each restart has the new one) the
// master trusted leases for longer than its slaves had granted them: it read its old
// image after another server had been promoted and had completed a write.
func TestLeaseLastsNoLongerThanItWasGranted(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	a.cfg.PeerTimeout = 10 * time.Second // b and c: 2 s
	c.start("a", "b", "c")
	c.pass(3 * time.Second)
	a.mustComplete(a.write(a.open("db1", 1), 0, "old"))
	c.pass(time.Second)
	a.step(Read{ID: 1})
	c.pass(time.Second)
	c.hide("a")
	c.promoteDuringLease(b, a)
}

// A slave that was restarted with a shorter peer_timeout waited for that time only: a
// lease that it had granted before lasted longer.
func TestRestartWaitsForThePreviousRunsLeases(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	a, b, s := c.node("a"), c.node("b"), c.node("c")
	for _, n := range c.nodes {
		n.cfg.PeerTimeout = 10 * time.Second
	}
	c.start("a", "b", "c")
	c.pass(4 * time.Second)
	restart := func(d time.Duration) {
		c.hide("a")
		c.kill("b")
		c.kill("c")
		b.cfg.PeerTimeout, s.cfg.PeerTimeout = d, d
		a.up = false // no link to it is made
		c.start("b", "c")
		a.up = true
	}
	restart(2 * time.Second)
	restart(2 * time.Second) // the run between granted none, and does not count
	c.promoteDuringLease(b, a)
}

// A longer lease from an earlier run is honored until it expires, and no longer.
func TestLongLeasesAreForgottenOnceExpired(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	for _, n := range c.nodes {
		n.cfg.PeerTimeout = 10 * time.Second
	}
	c.start("a", "b", "c")
	c.pass(4 * time.Second)
	b := c.node("b")
	for _, n := range c.nodes {
		n.cfg.PeerTimeout = 2 * time.Second
	}
	for i, x := range []struct{ want, runs time.Duration }{
		{10 * time.Second, 5 * time.Second}, // in which it follows, and grants for 2 s
		{10 * time.Second, 11 * time.Second},
		{2 * time.Second, time.Second},
	} {
		c.kill("b")
		c.start("b")
		if got := b.r.lease.until.Sub(c.now); got != x.want {
			t.Errorf("start %d: leases of before are waited for for %v, want %v", i, got, x.want)
		}
		c.pass(x.runs)
		c.unlink(b, c.node("a")) // it follows once more
		c.link(b, c.node("a"))
		c.pass(time.Second)
	}
}

// With slaves that have a much shorter peer_timeout, the master must send heartbeats faster or its reads
// would stall.
func TestMasterKeepsShorterLeasesAlive(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	a := c.node("a")
	a.cfg.PeerTimeout = time.Minute
	beats := 0
	c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Heartbeat); ok {
			beats++
		}
		return []wire.Message{m}
	}
	c.start("a", "b", "c")
	c.pass(20 * time.Second)
	a.step(Read{ID: 1})
	c.run()
	beats = 0
	for range 1000 {
		c.pass(10 * time.Millisecond)
		if c.now >= a.r.Lease() {
			t.Fatal("a's lease has run out with everyone there")
		}
	}
	if beats > 2*25 {
		t.Errorf("%d heartbeats to two slaves in 10 s, want no more than 50", beats)
	}
}

// Leases are short, because a takeover waits for them. If a heartbeat reply is lost, a read requests a new
// lease without waiting for a tick.
func TestReadWithoutALeaseAsksForOne(t *testing.T) {
	c := three(t, roster.Suspend)
	a := c.node("a")
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.HeartbeatAck); ok {
			return nil
		}
		return []wire.Message{m}
	}
	for c.now < a.r.Lease() {
		c.pass(10 * time.Millisecond)
	}
	c.mangle = nil
	c.now = c.now.Add(beatIntervalMin)
	a.step(Read{ID: 7})
	c.run()
	if !a.reads[7] {
		t.Error("a read waits though every server answers")
	}
}

// Regression: a restarted server waited for a commit number that the next master abandoned by accepting loss.
// Reads with stale=ok blocked until new writes reached that number.
func TestRedoEndsAtTheNewEpochsCommitNumber(t *testing.T) {
	c := three(t, roster.Suspend)
	b, s := c.node("b"), c.node("c")
	// As after a restart, the journal is far behind the master's commit number.
	s.r.redo = redo{pending: true, journalEnd: s.r.last.Seq, to: s.r.last.Seq + 1000}
	if s.r.StaleReadable() {
		t.Fatal("the image is taken for the state after a number before the redo ends")
	}
	c.kill("a")
	if res := b.command(func(id uint64) Event { return Promote{ID: id, OldMasterDead: true, AcceptLoss: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote b: %+v", res)
	}
	c.pass(time.Second)
	if !s.r.StaleReadable() {
		t.Fatalf("c holds the state after %d of %d and may not be read: %+v", s.r.applied, s.r.commit, s.r.redo)
	}
}

// Bug: a slave served the content that a numbered rollback was about to replace.
func TestSlaveReadsOnlyOnceItKnowsOfARollback(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
		if _, records := m.(*wire.Append); records {
			return nil
		}
		return []wire.Message{m}
	}
	a.begin(snapshotWith(rollBack, nil))
	b.step(Read{ID: 1})
	c.run()
	if b.r.Rollback() != nil || b.reads[1] {
		t.Fatalf("b has the rollback %+v, and has served the read: %v", b.r.Rollback(), b.reads[1])
	}
	c.mangle = nil
	c.pass(5 * time.Second)
	if b.r.Rollback() == nil || !b.reads[1] {
		t.Errorf("b has the rollback %+v, and has released the read: %v", b.r.Rollback(), b.reads[1])
	}
}

func TestSlaveReadsWaitWhileClientsAreKeptOut(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	a.step(KeepOut{ID: 7})
	a.step(KeepOut{ID: 8})
	b.step(Read{ID: 1})
	a.step(Withdraw{ID: 7})
	c.pass(time.Second)
	if !a.r.KeepsOut() || b.reads[1] {
		t.Fatalf("a keeps clients out: %v; b has served the read: %v", a.r.KeepsOut(), b.reads[1])
	}
	a.step(Withdraw{ID: 8})
	c.run()
	if a.r.KeepsOut() || !b.reads[1] {
		t.Errorf("a keeps clients out: %v; b has served the read: %v", a.r.KeepsOut(), b.reads[1])
	}
}

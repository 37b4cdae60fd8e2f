package replica

import (
	"math/rand/v2"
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
	large := noise(SpaceReserve * 3 / 4)
	for _, at := range []string{"a", "b"} { // the master, a slave
		c := newLargeCluster(t, 2, roster.Suspend)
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
	large := noise(SpaceReserve * 3 / 4)
	for _, at := range []string{"a", "b"} { // the master, a slave
		c := newLargeCluster(t, 2, roster.Suspend)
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
		if v := a.r.Status(c.now); v.State != health.Suspended || facts(v.Reasons) != "no-space b, 116 of 120 MiB in /srv/b" {
			t.Errorf("a write of 12 MiB on %s waits for space on b; the master is %s: %s", at, v.State, facts(v.Reasons))
		}
	}
}

// The records for a server that is catching up go before named snapshots would. The resync that follows completes, although
// space stays short and the client writes.
func TestRecordsForAJoinedServerGoBeforeRemovedVolumes(t *testing.T) {
	const scarce = SpaceReserve + 80<<20 // reclaim.Disk.Scarce
	wantJoinedServerShed(t, Space{Free: spaceLow - 1}, Space{Free: scarce + 8<<20}, Space{Free: scarce})
}

func TestRecordsForAJoinedServerGoOnRequest(t *testing.T) {
	limit := Shed{JoinedBytes: 32 << 20}
	wantJoinedServerShed(t, Shed{}, limit, limit)
}

// wantJoinedServerShed checks that a backlog of 40 MiB survives the event keeps, but not the event drops. The next resync
// lags by 16 MiB, and must complete despite the event later.
func wantJoinedServerShed(t *testing.T, keeps, drops, later Event) {
	c := newLargeCluster(t, 2, roster.Continue)
	for _, n := range c.nodes {
		n.cfg.Create.Keep = 1 << 30
	}
	c.start("a", "b")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	conn := a.open("db", 1)
	large := noise(4 << 20)
	writeAndStep := func(writes int, ev Event) (kept int64) {
		for range writes {
			op := &Op{Conn: conn, Rec: record.NewWrite(0, large)}
			a.step(Submit{[]*Op{op}})
			c.pass(10 * time.Millisecond)
			a.mustComplete(op)
		}
		a.step(ImageSynced{Seq: a.r.applied})
		a.step(ev)
		c.pass(200 * time.Millisecond)
		return a.r.keptBytes.Above(a.base.Seq)
	}
	thaw := func() {
		b.frozen = false
		(&script{t: t, c: c}).fsync(b)
		c.pass(time.Second)
	}
	writeAndStep(1, Space{Free: 1 << 40})
	c.kill("b")
	c.pass(3 * time.Second)
	b.replace()
	b.slowCopy = true
	c.start("b")
	c.pass(time.Second)

	b.frozen = true
	if kept := writeAndStep(10, keeps); kept < 40<<20 {
		t.Fatalf("only %d bytes are kept, although no snapshot is in danger", kept)
	}
	if kept := writeAndStep(0, drops); kept > 0 {
		t.Fatalf("%d bytes are kept, although snapshots are about to go", kept)
	}
	thaw()
	c.link(a, b)
	c.pass(time.Second)

	task := b.tasks[len(b.tasks)-1]
	b.frozen = true
	if kept := writeAndStep(4, later); kept < 16<<20 {
		t.Fatalf("only %d bytes are kept for a resync that lags a little", kept)
	}
	thaw()
	b.step(ResyncProgress{Task: task.ID, Offset: task.Size, Applied: a.r.applied, Done: true})
	c.pass(10 * time.Second)
	a.want(health.Healthy)
}

// newLargeCluster is newCluster with a volume that can take the largest write.
func newLargeCluster(t *testing.T, n int, policy roster.OnDegraded) *cluster {
	c := newCluster(t, n, policy)
	for _, n := range c.nodes {
		n.cfg.Create.Size = 2 * record.MaxPayload
	}
	return c
}

// noise returns bytes that do not compress.
func noise(n int) []byte {
	p := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(p) // it never fails
	return p
}

// Bug: a write waited at one threshold, and the server was excluded only at a lower one, which it never reached.
func TestMajorityContinuesWhateverSpaceOneServerHasLeft(t *testing.T) {
	small, large := noise(1<<20), noise(SpaceReserve*3/4)
	for _, x := range []struct {
		name  string
		space Space
		data  []byte
		stays bool // in sync
	}{
		{"at the reserve", Space{Free: SpaceReserve}, small, true},
		{"below the reserve", Space{Free: SpaceReserve - 1}, small, false},
		{"too little for a large write", Space{Free: SpaceReserve + 1<<20}, large, false},
		{"a quota", Space{Free: 1 << 40, Disk: wire.Disk{Need: SpaceReserve}}, small, false},
	} {
		for _, at := range []string{"a", "c"} { // the master, a slave
			t.Run(x.name+" on "+at, func(t *testing.T) {
				c := newLargeCluster(t, 3, roster.Majority)
				c.start("a", "b", "c")
				c.pass(time.Second)
				b, tight := c.node("b"), c.node(at)
				conn := b.open("db", 1)
				tight.step(x.space)
				c.pass(time.Second / 2)
				op := &Op{Conn: conn, Rec: record.NewWrite(0, x.data)}
				b.step(Submit{[]*Op{op}})
				c.pass(10 * time.Second)
				b.mustComplete(op)
				if got := inSync(b.r.state(), tight.id); got != x.stays {
					t.Errorf("in sync: %v, want %v", got, x.stays)
				}
				tight.step(Space{Free: 1 << 40, Disk: wire.Disk{Free: 1 << 40, Need: SpaceReserve}})
				c.pass(10 * time.Second)
				b.want(health.Healthy)
			})
		}
	}
}

// A slave may fill up while a record is on its way. It drops the record, and asks for it when it has space again.
func TestFullSlaveAsksAgainForWhatItHasDropped(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	conn := a.open("db", 1)
	a.mustComplete(a.write(conn, 0, "w1"))
	b.step(Space{Free: 1})
	op := a.write(conn, 0, "w2")
	c.pass(time.Second)
	if a.mustWait(op); b.r.last.Seq != a.r.last.Seq-1 {
		t.Fatalf("the full slave has stored %d, and the master %d", b.r.last.Seq, a.r.last.Seq)
	}
	b.step(Space{Free: 1 << 40})
	c.pass(time.Second)
	a.mustComplete(op)
}

// The master numbers a write before it hears that the slave is full. A command behind that write may free the space.
func TestFullSlaveInSyncStoresTheWritesInFlightInItsReserve(t *testing.T) {
	const need = 200 << 20
	for free, stores := range map[int64]bool{need * 3 / 4: true, need / 2: false} {
		c := newCluster(t, 2, roster.Suspend)
		c.start("a", "b")
		c.pass(time.Second)
		a, b := c.node("a"), c.node("b")
		op := &Op{Conn: a.open("db", 1), Rec: newWrite(0, "in flight")}
		a.mustComplete(a.write(op.Conn, 0, "first"))
		b.step(Space{Free: 1, Disk: wire.Disk{Free: free, Need: need}})
		a.step(Submit{[]*Op{op}})
		c.pass(time.Second)
		if _, done := a.done[op.Rec.Operation]; done != stores {
			t.Errorf("with %d bytes free, the write is done: %v", free, done)
		}
	}
}

// Bug: the first server to see the freed space excluded the others, which then needed a resync.
func TestServersThatGetSpaceTogetherStayInSync(t *testing.T) {
	c := newCluster(t, 3, roster.Majority)
	c.start("a", "b", "c")
	c.pass(time.Second)
	for _, id := range []string{"a", "b", "c"} {
		c.node(id).step(Space{Free: 1})
	}
	c.pass(time.Minute)
	a := c.node("a")
	for _, id := range []string{"a", "b", "c"} {
		c.node(id).step(Space{Free: 1 << 40})
		c.pass(a.r.cfg.PeerTimeout / 3)
		if inSync := a.r.hard.State.InSync; len(inSync) != 3 {
			t.Fatalf("once %s has space, %v are in sync", id, inSync)
		}
	}
}

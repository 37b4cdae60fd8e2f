package replica

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Regression: a server started with the wrong image stayed distrusted even after the right one was restored,
// as status advised.
func TestRestoredCorrectImageIsTrustedAgain(t *testing.T) {
	c := newCluster(t, 1, roster.Suspend)
	c.start("a")
	c.pass(time.Second)
	a := c.node("a")
	a.mustComplete(a.write(a.open("db1", 0), 0, "x"))
	right := []saved.Sample{{Off: 0, Len: 4096, Sum: 1}}
	a.step(ImageSynced{Seq: a.r.applied, Image: right})
	c.run()
	c.kill("a")
	a.unlike = "block 0 of the image is not what it was" // the shell compared the samples
	c.start("a")
	c.pass(time.Second)
	a.want(health.Diverged)
	if v := a.r.Status(c.now); !strings.HasPrefix(steps(v.Next), "restore-image") {
		t.Errorf("next is %q", steps(v.Next))
	}
	// As at a graceful stop.
	a.step(ImageSynced{Seq: a.r.applied, Image: []saved.Sample{{Off: 0, Len: 4096, Sum: 2}}})
	c.run()
	if !slices.Equal(a.hard.Image, right) {
		t.Errorf("samples of the wrong image were noted: %+v", a.hard.Image)
	}
	c.kill("a")
	a.unlike = "" // the right image is there again: its samples are as noted
	c.start("a")
	c.pass(5 * time.Second)
	a.want(health.Healthy)
}

// That the image is another one does not hide that the journal lost its end: this is
// noted for good.
func TestWrongImageDoesNotHideJournalLoss(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, s := c.node("a"), c.node("c")
	conn := a.open("db1", 0)
	for range 3 {
		a.mustComplete(a.write(conn, 0, "x"))
	}
	c.pass(time.Second)
	c.kill("c")
	s.log = s.log[:len(s.log)-2]
	s.unlike = "block 0 of the image is not what it was"
	c.start("c")
	c.pass(time.Second)
	if s.hard.DistrustReason == "" {
		t.Errorf("c lacks what it acknowledged; nothing is noted of that, it says %q", s.r.distrustReason)
	}
}

// Regression: a slave applied records committed without an excluded server, and was killed before its
// checkpoint. The excluded server was then promoted with a false --old-master-dead. The slave cut its journal
// to match but kept its image, which still held the cut records.
func TestSlaveImageMayBeAheadOfAWronglyPromotedServer(t *testing.T) {
	c := newCluster(t, 4, roster.Continue)
	c.start("a", "b", "c", "d")
	c.pass(time.Second)
	a, b, other := c.node("a"), c.node("b"), c.node("c")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	c.pass(time.Second)
	for _, n := range []string{"a", "b", "d"} {
		c.unlink(c.node(n), other)
	}
	op := a.write(conn, 0, "y")
	a.mustWait(op) // for c
	b.frozen = true
	b.step(Received{Peer: a.id, Session: b.links[a.id], Msg: &wire.Append{Epoch: a.r.epoch(), Commit: op.seq}})
	c.run()
	if b.r.applied != op.seq {
		t.Fatalf("b applied %d, want %d", b.r.applied, op.seq)
	}
	c.kill("b")
	b.frozen = false
	if res := other.command(func(id uint64) Event { return Promote{ID: id, OldMasterDead: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote c: %+v", res)
	}
	c.kill("a")
	c.kill("d")
	copied := false
	c.show = func(n *node, e *Effects) { copied = copied || n == b && b.r.hard.Resync != nil }
	c.start("b")
	c.pass(5 * time.Second)
	if !copied || len(b.aside) == 0 {
		t.Errorf("b follows %v; copied from c: %v; %d records set aside", b.r.hard.Following, copied, len(b.aside))
	}
}

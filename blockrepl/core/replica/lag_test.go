package replica

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// catchUp applies all released records to the image.
func (n *node) catchUp() {
	n.still = false
	n.image = n.target
	n.step(Applied{Seq: n.target})
	n.c.run()
}

func TestAnswersWaitForAnImageThatIsFarBehind(t *testing.T) {
	c := three(t, roster.Suspend)
	a := c.node("a")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "first"))
	before := a.r.applied
	a.still = true
	var ops []*Op
	for range applyLagRecords + 10 {
		ops = append(ops, a.write(conn, 0, "x"))
	}
	for _, op := range ops {
		_, answered := a.done[op.Rec.Operation]
		if want := op.seq <= before+applyLagRecords; answered != want {
			t.Fatalf("number %d with an image at %d: answered %v, want %v", op.seq, before, answered, want)
		}
	}
	a.catchUp()
	for _, op := range ops {
		a.mustComplete(op)
	}
}

func TestAnswersWaitForALargeWriteToReachTheImage(t *testing.T) {
	var k tail.Bytes
	k.Reset(0)
	r := &Replica{plainBytes: k}
	const size = 1 << 20
	for seq := record.Seq(1); seq <= 64; seq++ {
		r.plainBytes.Add(seq, size)
	}
	for seq, want := range map[record.Seq]bool{1: false, applyLagBytes / size: false, applyLagBytes/size + 2: true, 64: true} {
		if got := r.lagging(seq); got != want {
			t.Errorf("number %d with nothing applied: lagging %v, want %v", seq, got, want)
		}
	}
	r.applied = 60
	if r.lagging(64) {
		t.Error("4 MiB behind counts as too far")
	}
}

// Regression: the apply lag was counted in compressed bytes, so reads could wait for an unbounded amount of
// data.
func TestRepliesWaitForCompressibleWritesToBeApplied(t *testing.T) {
	c := three(t, roster.Suspend)
	a := c.node("a")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "first"))
	a.still = true
	same := strings.Repeat("a", 1<<20)
	for range applyLagBytes>>20 - 1 {
		a.mustComplete(a.write(conn, 0, same))
	}
	a.write(conn, 0, same) // perhaps; the count is not exact
	op := a.write(conn, 0, same)
	a.mustWait(op)
	a.catchUp()
	a.mustComplete(op)
}

// Regression: image space was charged in compressed bytes, so far more was numbered than the image could
// hold.
func TestWritesWaitIfTheyMightFillAnImage(t *testing.T) {
	for _, who := range []string{"a", "b"} {
		c := three(t, roster.Suspend)
		a, n := c.node("a"), c.node(who)
		conn := a.open("db1", 0)
		a.mustComplete(a.write(conn, 0, "first"))
		look := func() {
			n.step(Space{Free: 1 << 40, Image: wire.ImageSpace{Bytes: SpaceReserve + 3<<20, At: n.r.applied}})
			c.pass(time.Second)
		}
		look()
		n.still = true
		same := strings.Repeat("a", 1<<20)
		var ops []*Op
		for range 8 {
			ops = append(ops, a.write(conn, 0, same))
		}
		first := a.r.last.Seq
		if got := first - ops[0].seq + 1; got < 3 || got > 5 {
			t.Errorf("%d writes of 1 MiB were numbered into space for 3 on %s", got, who)
		}
		for range 2 {
			n.catchUp()
			n.still = true
			c.pass(time.Second)
		}
		if a.r.last.Seq != first {
			t.Errorf("numbers continued from %d to %d before anybody looked at the space again", first, a.r.last.Seq)
		}
		n.still = false
		for range 8 {
			look()
		}
		for _, op := range ops {
			a.mustComplete(op)
		}
	}
}

// A slave's frame may hold many writes: it is no way around the bound, and none is lost.
func TestForwardsAreNumberedWhileImagesHaveSpace(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	conn := b.open("db1", 0)
	b.mustComplete(b.write(conn, 0, "first"))
	a.step(Space{Free: 1 << 40, Image: wire.ImageSpace{Bytes: SpaceReserve + 1<<20, At: a.r.applied}})
	before := a.r.last.Seq
	same := []byte(strings.Repeat("a", 1<<20))
	var ops []*Op
	for range 8 {
		ops = append(ops, &Op{Conn: conn, Rec: record.NewWrite(0, same)})
	}
	b.step(Submit{ops})
	c.run()
	if n := a.r.last.Seq - before; n < 1 || n > 3 {
		t.Errorf("%d of 8 writes were numbered at once, space was for 1", n)
	}
	for range 8 {
		a.step(Space{Free: 1 << 40, Image: wire.ImageSpace{Bytes: SpaceReserve + 1<<20, At: a.r.applied}})
		c.pass(time.Second)
	}
	for i, op := range ops {
		b.mustComplete(op)
		if i > 0 && op.seq != ops[i-1].seq+1 {
			t.Errorf("write %d has number %d, the one before %d", i, op.seq, ops[i-1].seq)
		}
	}
}

// A client that connects while there is no master gets Size at once if it is known to be current.
func TestSizeIsFinalOnlyAfterEveryResizeIsApplied(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	stands := func(want bool, when string) {
		t.Helper()
		if got := b.r.SizeStands(); got != want {
			t.Errorf("%s the size of b stands is %v, want %v (%d bytes)", when, got, want, b.r.Size())
		}
	}
	stands(true, "before a resize")
	b.still = true
	if res := a.command(func(id uint64) Event { return Resize{ID: id, Size: 2 << 20} }); res == nil || res.Err != nil {
		t.Fatalf("resize: %+v", res)
	}
	c.kill("a")
	stands(false, "while the image of b is behind a resize that was answered,")
	b.catchUp()
	stands(true, "with the resize applied")
}

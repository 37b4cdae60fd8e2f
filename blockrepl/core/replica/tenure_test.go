package replica

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// tokenStep keeps a token's tag.
const tokenStep = 1 << 24

// visit lets another client take the volume over, write and leave.
func (n *node) visit(c *cluster, identity string) {
	const conn = 900
	n.step(Open{Conn: conn, Identity: identity, Takeover: true})
	op := n.write(conn, 0, "newer")
	c.pass(50 * time.Millisecond)
	n.mustComplete(op)
	n.step(Gone{Conn: conn})
	c.pass(50 * time.Millisecond)
}

// The slave's check passes, but its request reaches the master only after the new holder has come and gone.
func TestAttachOfALaggingSlaveCannotPassATakeover(t *testing.T) {
	for _, successor := range []string{"db2", "db1"} {
		c := three(t, roster.Suspend)
		a, b := c.node("a"), c.node("b")
		first := a.open("db1", 5)
		since := a.r.Begin(first)
		op := a.write(first, 0, "first")
		c.pass(50 * time.Millisecond)
		a.mustComplete(op)

		const again = 800
		b.step(Open{Conn: again, Identity: "db1", Token: 5 + tokenStep, Since: since})
		var held Effects
		b.r.Step(c.now, Submit{[]*Op{{Conn: again, Rec: newWrite(0, "stale")}}}, &held)
		a.visit(c, successor)
		last := a.r.last.Seq
		b.carryOut(&held)
		c.pass(50 * time.Millisecond)
		if a.r.last.Seq != last || b.aborted[again] == "" {
			t.Errorf("after %s: %d records are numbered, and the connection is closed for %q", successor, a.r.last.Seq-last, b.aborted[again])
		}
		if by, certain := b.r.TakenFrom(writers.Tenure{Identity: "db1", Token: 5 + 2*tokenStep, Since: since}); by != successor || !certain {
			t.Errorf("the volume is taken by %q, certain %v; want %s", by, certain, successor)
		}
	}
}

// A client that began without a master does not know its first generation.
func TestClientThatHasWrittenIsFencedWithoutItsFirstGeneration(t *testing.T) {
	c := three(t, roster.Suspend)
	a := c.node("a")
	op := a.write(a.open("db1", 5), 0, "first")
	c.pass(50 * time.Millisecond)
	a.mustComplete(op)
	again := writers.Tenure{Identity: "db1", Token: 5 + 2*tokenStep, Since: math.MaxInt64}
	if by, _ := a.r.TakenFrom(again); by != "" {
		t.Errorf("the holder has lost the volume to %s", by)
	}
	a.visit(c, "db2")
	if by, _ := a.r.TakenFrom(again); by != "db2" {
		t.Errorf("the volume is taken by %q, want db2", by)
	}
}

// A client that has not written yet has no writes to resend, so it gets an error instead of waiting.
func TestClientThatNeverWroteIsRefusedAfterAnotherHasLeft(t *testing.T) {
	c := three(t, roster.Suspend)
	a := c.node("a")
	idle := a.open("db1", 5)
	a.r.Begin(idle)
	a.visit(c, "db2")
	if ok, err := a.completed(a.write(idle, 0, "late")); !ok || !errors.Is(err, ErrHeld) {
		t.Errorf("completed %v with %v, want ErrHeld", ok, err)
	}
}

// A client with a fixed export name, such as QEMU, repeats its token and its takeover at each reconnect.
func TestRepeatedTokenCannotTakeTheVolumeBack(t *testing.T) {
	c := three(t, roster.Suspend)
	a := c.node("a")
	writes := func(conn, token uint64) bool {
		a.step(Open{Conn: conn, Identity: "vm", Token: token, Takeover: true})
		op := a.write(conn, 0, "vm")
		c.pass(50 * time.Millisecond)
		ok, err := a.completed(op)
		a.step(Gone{Conn: conn})
		c.pass(50 * time.Millisecond)
		return ok && err == nil
	}
	if !writes(801, 5) || !writes(802, 5) {
		t.Fatal("the holder cannot reconnect with its token")
	}
	a.visit(c, "other")
	if writes(803, 5) {
		t.Error("the token has written again after a takeover")
	}
	if !writes(804, 6) {
		t.Error("a new token cannot attach")
	}
}

func TestNamesakeWithoutATokenShutsTheEarlierClientOut(t *testing.T) {
	for name, between := range map[string]func(*cluster, *node){
		"the holder":                func(*cluster, *node) {},
		"a client that is shut out": func(c *cluster, a *node) { a.visit(c, "other") },
	} {
		c := three(t, roster.Suspend)
		a := c.node("a")
		writes := func(conn, token uint64) bool {
			a.step(Open{Conn: conn, Identity: "vm", Token: token})
			op := a.write(conn, 0, "vm")
			c.pass(50 * time.Millisecond)
			ok, err := a.completed(op)
			a.step(Gone{Conn: conn})
			c.pass(50 * time.Millisecond)
			return ok && err == nil
		}
		if !writes(801, tokenStep+5) {
			t.Fatalf("%s cannot write at first", name)
		}
		between(c, a)
		if !writes(802, 0) || !writes(803, 0) {
			t.Fatalf("after %s, a client without a token cannot write", name)
		}
		if writes(804, tokenStep+5) {
			t.Errorf("%s has written again", name)
		}
		if !writes(805, 2*tokenStep) {
			t.Errorf("after %s, a new token cannot attach", name)
		}
	}
}

package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Regression: a new master treated the holder's server as away before any contact, so another client took the
// volume within milliseconds of a restart.
func TestUnseenServerDoesNotCountAsAway(t *testing.T) {
	c := three(t, roster.Suspend)
	a, cc := c.node("a"), c.node("c")
	cc.mustComplete(cc.write(cc.open("db1", 0), 0, "mine"))
	c.unlink(a, cc)
	if res := a.command(func(id uint64) Event { return Forget{ID: id, Server: cc.id, Force: true} }); res == nil || res.Err != nil {
		t.Fatalf("forget c: %+v", res)
	}
	c.kill("a")
	cc.up = false // to a, which finds b alone
	c.start("a")
	cc.up = true
	a.step(Promote{ID: 99})
	for until := c.now.Add(time.Minute); !a.r.Status(c.now).Serving && c.now < until; {
		c.pass(10 * time.Millisecond)
	}
	op := a.write(a.open("db2", 0), 0, "theirs")
	c.pass(50 * time.Millisecond)
	if ok, err := a.completed(op); !ok || !errors.Is(err, ErrHeld) {
		t.Fatalf("completed %v with %v, want ErrHeld", ok, err)
	}
	c.pass(2 * a.r.cfg.PeerTimeout)
	a.mustComplete(a.write(a.open("db2", 0), 0, "theirs now"))
}

func TestNewerGenerationDiscardsAStalledForward(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b, cc := c.node("a"), c.node("b"), c.node("c")
	old := b.open("db1", 1)
	op := b.write(old, 0, "w0")
	c.pass(50 * time.Millisecond)
	b.mustComplete(op)
	// The forward of W1 is stalled; the client sends W1 again at c, then W2.
	stalled := &Op{Conn: old, Rec: newWrite(0, "w1")}
	var held Effects
	b.r.Step(c.now, Submit{[]*Op{stalled}}, &held)
	conn := cc.open("db1", 2)
	cc.write(conn, 0, "w1")
	op = cc.write(conn, 0, "w2")
	c.pass(50 * time.Millisecond)
	cc.mustComplete(op)
	last := a.r.last.Seq
	b.carryOut(&held)
	c.pass(50 * time.Millisecond)
	if a.r.last.Seq != last {
		t.Fatalf("the master numbered %d records after the newer generation", a.r.last.Seq-last)
	}
	if b.aborted[old] == "" {
		t.Fatal("the older connection was not closed")
	}
}

// A code of a newer program became an I/O error, which ends a client's file system.
func TestUnknownRefusalDisconnectsTheClient(t *testing.T) {
	c := three(t, roster.Suspend)
	b := c.node("b")
	conn := b.open("db1", 0)
	op := b.write(conn, 0, "x")
	c.pass(50 * time.Millisecond)
	b.mustComplete(op)
	c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Forward); ok {
			return nil
		}
		return []wire.Message{m}
	}
	op = b.write(conn, 0, "y")
	b.step(Received{Peer: c.node("a").id, Session: b.links[c.node("a").id], Msg: &wire.Refuse{
		Epoch: b.r.epoch(), Attachment: op.Rec.Attachment, Operation: op.Rec.Operation, Code: 99, Reason: "the moon is full"}})
	if err, ok := b.done[op.Rec.Operation]; ok {
		t.Errorf("answered with %v", err)
	}
	if b.aborted[conn] == "" {
		t.Error("the client was not sent away")
	}
}

func TestDelayedAttachDoesNotDisplaceItsSuccessor(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	attach := func(fence record.Seq) bool {
		op := &Op{Conn: b.open("db1", 0), Fence: fence, Rec: new(record.Record)} // the rig files completions by record
		b.step(Submit{Ops: []*Op{op}})
		c.pass(50 * time.Millisecond)
		ok, err := b.completed(op)
		return ok && err == nil
	}
	delayed := b.r.Rival("db1").Gen + 1
	successor := a.open("db1", 0)
	a.mustComplete(a.write(successor, 0, "newer"))
	if attach(delayed) {
		t.Fatal("an attach succeeded although the client has attached since")
	}
	a.mustComplete(a.write(successor, 0, "still attached"))
	if !attach(b.r.Rival("db1").Gen + 1) {
		t.Fatal("a current attach failed")
	}
}

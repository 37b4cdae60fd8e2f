package replica

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// The epoch list grew for ever, until the saved state no longer fitted the journal
// and the volume failed.
func TestOldEpochsArePrunedWhenEveryMemberIsInSync(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	for _, n := range c.nodes {
		n.cfg.EpochsKept = 3
	}
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	restart := func(times int) {
		for range times {
			c.kill("a")
			c.start("a")
			c.pass(time.Second)
		}
	}
	restart(10)
	if n := len(a.r.hard.Epochs); n < 3 || n >= 6 {
		t.Errorf("%d lines are kept, want 3 to 5", n)
	}

	// No pruning while a member is away: its journal may diverge anywhere.
	c.kill("c")
	if res := a.command(func(id uint64) Event { return Forget{ID: id, Server: c.node("c").id} }); res == nil || res.Err != nil {
		t.Fatalf("forget: %+v", res)
	}
	restart(10)
	if n := len(a.r.hard.Epochs); n < 13 {
		t.Errorf("%d lines are kept although a member was away for 10 masterships", n)
	}

	// Epoch lists of different lengths: b leads with entries that a has pruned.
	c.start("c")
	c.pass(2 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
	if res := b.command(func(id uint64) Event { return Promote{ID: id} }); res == nil || res.Err != nil {
		t.Fatalf("promote: %+v", res)
	}
	c.pass(2 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
		for _, note := range n.notes {
			if strings.Contains(note, "resync begins") {
				t.Errorf("%v: %s", n.id, note)
			}
		}
	}
}

// A server whose epoch predates the whole epoch list is an old copy.
func TestCopyOlderThanAllEpochsIsNotASplitBrain(t *testing.T) {
	c := newCluster(t, 3, roster.Continue)
	for _, n := range c.nodes {
		n.cfg.EpochsKept = 1
	}
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, third := c.node("a"), c.node("b"), c.node("c")
	c.kill("c")
	c.pass(3 * time.Second) // a and b continue
	// The copy of a disk of the time when c alone was in sync.
	old := third.hard
	old.State.InSync = []roster.Server{{ID: third.id, Incarnation: third.cfg.Incarnation}}
	old.State.Number = 9
	log, base, clientMap := third.log, third.base, third.clientMap
	c.start("c")
	c.pass(2 * time.Second)
	for range 3 {
		c.kill("a")
		c.start("a")
		c.pass(time.Second)
	}
	if h := a.r.hard.Epochs; !epochs.BeforeAll(h, old.State.Epoch) {
		t.Fatalf("history %+v still knows epoch %v", h, old.State.Epoch)
	}
	c.kill("c")
	third.forged = true
	third.hard, third.log, third.base, third.clientMap, third.memory = old, log, base, clientMap, nil
	a.memory, b.memory = nil, nil
	c.start("c")
	c.pass(3 * time.Second)
	if v := a.r.Status(c.now); v.State == health.SplitBrain || v.Role != wire.RoleMaster {
		t.Errorf("a is %v, %s: %s", v.Role, v.State, facts(v.Reasons))
	}
	if v := third.r.Status(c.now); v.State == health.SplitBrain {
		t.Errorf("c is %s: %s", v.State, facts(v.Reasons))
	}
}

// That also holds if the copy has higher numbers that a promotion abandoned, and the entry that recorded the
// loss is pruned.
func TestOldCopyFromBeforeALossIsNotASplitBrain(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	for _, n := range c.nodes {
		n.cfg.EpochsKept = 2
	}
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, b, third := c.node("a"), c.node("b"), c.node("c")
	a.step(Forget{ID: 1, Server: third.id})
	c.run()
	c.kill("c") // it knows that it is out
	conn := a.open("db1", 0)
	for range 50 {
		a.mustComplete(a.write(conn, 0, "given up"))
	}
	b.step(ImageSynced{Seq: b.r.applied})
	c.run()
	c.kill("a")
	c.kill("b")
	older := *b
	c.start("c")
	if res := third.command(func(id uint64) Event { return Promote{ID: id, AcceptLoss: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote c: %+v", res)
	}
	c.start("a", "b")
	c.pass(10 * time.Second)
	for range 6 {
		c.kill("c")
		c.start("c")
		c.pass(time.Second)
	}
	if h := third.r.hard.Epochs; !epochs.BeforeAll(h, older.hard.State.Epoch) || h[0].First.Seq > older.hard.Checkpoint {
		t.Fatalf("history %+v; the copy is of epoch %v, number %d", h, older.hard.State.Epoch, older.hard.Checkpoint)
	}
	c.kill("b")
	b.putBack(&older)
	c.start("b")
	c.pass(3 * time.Second)
	if v := third.r.Status(c.now); v.State != health.Suspended {
		t.Errorf("c is %s: %s", v.State, facts(v.Reasons))
	}
	third.command(func(id uint64) Event { return Forget{ID: id, Server: b.id} })
	c.pass(10 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
}

func TestFullEpochListRefusesPromotion(t *testing.T) {
	c := newCluster(t, 1, roster.Suspend)
	c.start("a")
	c.pass(time.Second)
	c.kill("a")
	a := c.node("a")
	a.forged = true
	first := a.hard.Epochs[0]
	for len(a.hard.Epochs) < EpochsMax-epochsReserve {
		a.hard.Epochs = append([]wire.EpochStart{first}, a.hard.Epochs...)
	}
	c.start("a")
	c.pass(5 * time.Second)
	a.want(health.Suspended)
	if v := a.r.Status(c.now); v.Role == wire.RoleMaster || !strings.Contains(steps(v.Next), "promote") {
		t.Errorf("a is %v, next %q", v.Role, steps(v.Next))
	}
	if res := a.command(func(id uint64) Event { return Promote{ID: id, OldMasterDead: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote: %+v", res)
	}
	c.pass(time.Second)
	a.want(health.Healthy)
	c.kill("a")
	for len(a.hard.Epochs) < EpochsMax {
		a.hard.Epochs = append([]wire.EpochStart{first}, a.hard.Epochs...)
	}
	c.start("a")
	c.pass(time.Second)
	if res := a.command(func(id uint64) Event { return Promote{ID: id, OldMasterDead: true} }); res == nil || !errors.Is(res.Err, ErrRefused) {
		t.Fatalf("promote with a full history: %+v", res)
	}
}

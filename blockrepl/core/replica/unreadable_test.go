package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A resize and a mark that the start could not read were never in the table, although
// another server gave the records before they were applied: a resync then compared the
// old size, and a stale write could be of a known generation.
func TestClientMapIncludesEntriesUnreadableAtStart(t *testing.T) {
	c := newCluster(t, 2, roster.Suspend)
	c.start("a", "b")
	a, b := c.node("a"), c.node("b")
	c.pass(time.Second)
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	if res := a.command(func(id uint64) Event { return Resize{ID: id, Size: 2 << 20} }); res == nil || res.Err != nil {
		t.Fatalf("resize: %+v", res)
	}
	c.pass(3 * time.Second)
	for _, rec := range a.log {
		if rec.Kind == record.KindMark || rec.Kind == record.KindResize {
			a.bad = append(a.bad, rec.Seq)
		}
	}
	if len(a.bad) != 2 {
		t.Fatalf("%d records change the table, want a mark and a resize", len(a.bad))
	}
	c.kill("b")
	c.kill("a")
	c.start("a")
	a.bad = nil // repaired from b
	c.start("b")
	c.pass(3 * time.Second)
	a.want(health.Healthy)
	if a.r.clientMaps.Applied.Size != 2<<20 || a.r.clientMaps.Numbered.Size != 2<<20 {
		t.Errorf("a takes the size for %d, and %d where it numbers, want %d", a.r.clientMaps.Applied.Size, a.r.clientMaps.Numbered.Size, 2<<20)
	}
	if got, want := a.r.clientMaps.Applied.Entries, b.r.clientMaps.Applied.Entries; len(want) != 1 || !slices.Equal(got, want) {
		t.Errorf("a has the entries %v, b %v", got, want)
	}
}

// damagedHistory is a master whose records 4 and 5 are damaged, and a slave, known to be
// gone, whose journal ends at 4. With applied they are in the master's image.
func damagedHistory(t *testing.T, applied bool) (c *cluster, a, b *node) {
	c = newCluster(t, 2, roster.Continue)
	c.start("a", "b")
	a, b = c.node("a"), c.node("b")
	c.pass(time.Second)
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "w1"))
	a.mustComplete(a.write(conn, 0, "w2"))
	c.pass(time.Second)
	c.kill("b")
	c.pass(5 * time.Second)
	for range 4 {
		a.mustComplete(a.write(conn, 0, "w3"))
	}
	c.kill("a")
	if last := b.log[len(b.log)-1].Seq; last != 4 {
		t.Fatalf("the slave's journal ends at %d, want 4", last)
	}
	a.bad = []record.Seq{4, 5}
	if applied {
		a.hard.Checkpoint = a.log[len(a.log)-1].Seq
	}
	return c, a, b
}

func TestUnreadableMatchPointCausesAResync(t *testing.T) {
	c, a, b := damagedHistory(t, true)
	said := peerReasons(c, a)
	c.start("a", "b")
	c.pass(5 * time.Second)
	if want := health.Fact(health.WhyUnreadable, 4, "a").String(); !slices.Contains(*said, want) {
		t.Errorf("of b was said %q, want %q", *said, want)
	}
	if b.base.Seq == 0 || b.r.applied != a.r.last.Seq {
		t.Errorf("b has records from %d and applied %d of %d; want it resynced", b.base.Seq+1, b.r.applied, a.r.last.Seq)
	}
	a.want(health.Healthy)
	b.want(health.Healthy)
}

// Regression: a master whose own image lacked a damaged record blamed the slave and advised excluding it,
// although it might hold the last copy.
func TestMasterDoesNotBlameSlaveForItsOwnDamage(t *testing.T) {
	c, a, b := damagedHistory(t, false)
	said := peerReasons(c, a)
	a.still = true // asks others for the record
	c.start("a", "b")
	c.pass(5 * time.Second)
	if want := health.Fact(health.WhyDamagedHere, 5).String(); !slices.Contains(*said, want) {
		t.Errorf("of b was said %q, want %q", *said, want)
	}
	for _, why := range *said {
		if strings.Contains(why, "forget") {
			t.Errorf("of b was said %q", why)
		}
	}
	if b.base.Seq != 0 {
		t.Errorf("b has records from %d, want all of them kept", b.base.Seq+1)
	}
	a.step(Unreadable{Seq: 4, Apply: true})
	c.pass(time.Second)
	a.want(health.FailedHere)
}

// The same with the slave waited for, and the damage just above the image: status asked
// to forget the slave, and the master could apply nothing from then on.
func TestUnappliedDamageEndsTheMastership(t *testing.T) {
	c := newCluster(t, 2, roster.Suspend)
	c.start("a", "b")
	a, b := c.node("a"), c.node("b")
	c.pass(time.Second)
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "w1"))
	a.mustComplete(a.write(conn, 0, "w2"))
	c.pass(3 * time.Second)
	c.kill("b")
	a.mustWait(a.write(conn, 0, "w3"))
	a.mustWait(a.write(conn, 0, "w4"))
	c.pass(time.Second)
	c.kill("a")
	held := b.log[len(b.log)-1].Seq
	a.bad, a.hard.Checkpoint = []record.Seq{held, held + 1}, held
	c.start("a", "b")
	c.pass(5 * time.Second)
	v := a.r.Status(c.now)
	if want := fmt.Sprintf("lacks-record b, %d", held+1); v.State != health.Suspended || facts(v.Reasons) != want {
		t.Errorf("a is %s, %q, want suspended, %q", v.State, facts(v.Reasons), want)
	}
	if want := "stop; then promote, at b"; steps(v.Next) != want {
		t.Errorf("status advises %q, want %q", steps(v.Next), want)
	}
	asked := 0
	c.show = func(n *node, e *Effects) {
		if n == a {
			asked += len(e.Lookups)
		}
	}
	c.pass(40 * time.Second)
	if asked == 0 || asked > 10 {
		t.Errorf("the others were asked %d times in 40 s, want some, not with every tick", asked)
	}
}

// peerReasons collects the reasons that n reports for its peers.
func peerReasons(c *cluster, n *node) *[]string {
	var said []string
	c.show = func(from *node, _ *Effects) {
		for _, p := range from.r.peers {
			if from == n && p.reason.Why != "" {
				said = append(said, p.reason.String())
			}
		}
	}
	return &said
}

// Regression: --accept-loss promoted a server that could not apply a damaged record, while a peer had
// everything. It never served, and status did not explain why.
func TestServerThatCannotApplyItsJournalIsNotPromoted(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	b.still = true
	a.mustComplete(a.write(a.open("db1", 0), 0, "x"))
	c.mangle = func(record.ServerID, wire.Message) []wire.Message { return nil } // prevents its resync
	b.step(Unreadable{Seq: b.r.applied + 1, Apply: true})
	c.run()
	c.kill("a")
	c.mangle, b.still = nil, false
	c.pass(3 * time.Second)
	if res := b.command(func(id uint64) Event { return Promote{ID: id, AcceptLoss: true} }); res == nil || !errors.Is(res.Err, ErrRefused) ||
		!strings.Contains(facts(res.Why), "not-applied") {
		t.Fatalf("promote b: %+v", res)
	}
	if res := c.node("c").command(func(id uint64) Event { return Promote{ID: id, OldMasterDead: true} }); res == nil || res.Err != nil {
		t.Fatalf("promote c: %+v", res)
	}
	c.start("a")
	c.pass(10 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
}

// Regression: the only copy of the master's last record rotted. During the repair attempt status advised
// excluding the only other copy, which left a master that could never apply the record.
func TestNoExclusionIsAdvisedDuringARecordRepair(t *testing.T) {
	c, a, b := rottenEnd(t, roster.Suspend, 20*time.Second)
	c.pass(10 * time.Second)
	if v := a.r.Status(c.now); v.State != health.Suspended || steps(v.Next) != "wait" {
		t.Errorf("a is %s: %s; next %s", v.State, facts(v.Reasons), steps(v.Next))
	}
	c.pass(20 * time.Second)
	if v := a.r.Status(c.now); steps(v.Next) != "stop; then promote, at b" {
		t.Fatalf("a is %s: %s; next %s", v.State, facts(v.Reasons), steps(v.Next))
	}
	c.kill("a")
	c.pass(3 * time.Second)
	if res := b.command(func(id uint64) Event { return Promote{ID: id} }); res == nil || res.Err != nil {
		t.Fatalf("promote b: %+v", res)
	}
	c.start("a")
	c.pass(10 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
	b.mustComplete(b.write(b.open("db1", 0), 0, "w3"))
}

// Under the majority policy a master must not exclude a copy that is stalled on a record the master can
// neither send nor apply. The master fails instead, and the copy takes over.
func TestMasterYieldsWhenNoPeerCanSendItsRecord(t *testing.T) {
	c, a, b := rottenEnd(t, roster.Majority, time.Second)
	c.pass(30 * time.Second)
	a.want(health.FailedHere)
	if b.r.role() != wire.RoleMaster {
		t.Fatalf("b is %v: %s", b.r.role(), facts(b.r.Status(c.now).Reasons))
	}
	c.kill("a")
	c.start("a")
	c.pass(10 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
	b.mustComplete(b.write(b.open("db1", 0), 0, "w3"))
}

// rottenEnd returns two copies and a witness. The master's last record is damaged and exists nowhere else,
// and the repair attempt lasts for mend.
func rottenEnd(t *testing.T, policy roster.OnDegraded, mend time.Duration) (c *cluster, a, b *node) {
	c = newCluster(t, 3, policy)
	for _, n := range c.nodes { // c is a witness
		n.cfg.Create.Members = slices.Clone(n.cfg.Create.Members)
		n.cfg.Create.Members[2].Role = roster.Witness
	}
	c.start("a", "b", "c")
	a, b = c.node("a"), c.node("b")
	c.pass(time.Second)
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "w1"))
	c.pass(3 * time.Second)
	c.kill("b")
	a.mustWait(a.write(conn, 0, "w2"))
	if policy == roster.Suspend {
		c.pass(time.Second)
	}
	c.kill("a")
	a.bad, c.mendFor = []record.Seq{a.log[len(a.log)-1].Seq}, mend
	c.start("a", "b")
	return c, a, b
}

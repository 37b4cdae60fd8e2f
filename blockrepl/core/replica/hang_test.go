package replica

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A split brain was all that status named, and no command to resolve it took effect.
func TestStatusNamesAHungDiskDuringASplitBrain(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, s := c.node("a"), c.node("c")
	s.frozen = true
	a.write(a.open("db1", 0), 0, "x")
	c.pass(time.Minute)
	s.r.splitBy, s.r.peer(record.MustServerID("b")).sideMaster = record.MustServerID("b"), record.MustServerID("b")
	v := s.r.Status(c.now)
	if v.State != health.SplitBrain || !strings.Contains(facts(v.Reasons), "disk-hangs") || steps(v.Next) != "repair-disk c; then stop-clients; then resolve a b; or resolve b a" {
		t.Errorf("status is %s, %q, next %q", v.State, facts(v.Reasons), steps(v.Next))
	}
}

// A slow slave that makes progress does not count as hung.
func TestSlowSlaveDoesNotCountAsHung(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, s := c.node("a"), c.node("c")
	conn := a.open("db1", 0)
	s.frozen = true
	for range 10 {
		a.write(conn, 0, "x")
	}
	for len(s.waiting) > 0 {
		c.pass(1500 * time.Millisecond)
		a.want(health.Healthy)
		s.want(health.Healthy)
		id := s.waiting[0]
		s.waiting = s.waiting[1:]
		s.step(Stored{id})
		c.run()
	}
}

// An epoch that does not begin because a slave's disk hangs: nothing was named to do.
func TestStatusNamesTheDiskThatBlocksAnEpoch(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("a", "b", "c")
	c.pass(time.Second)
	a, s := c.node("a"), c.node("c")
	c.kill("a")
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Join); ok && to == s.id {
			s.frozen = true
		}
		return []wire.Message{m}
	}
	c.start("a")
	c.pass(time.Minute)
	v := a.r.Status(c.now)
	if a.r.role() != wire.RoleMaster || v.Serving || v.State != health.Suspended || !strings.Contains(facts(v.Reasons), "not-joined c") || !strings.Contains(steps(v.Next), "forget c") {
		t.Errorf("a's epoch waits for c; status is %s, %q, next %q", v.State, facts(v.Reasons), steps(v.Next))
	}
}

// A responsive master that did not hand over may still serve reads, so its lease must expire whatever the
// operator asserts.
func TestPromotionWaitsForLeaseAfterFailedHandover(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	conn := a.open("db1", 0)
	a.frozen = true
	op := a.write(conn, 0, "x")
	c.pass(time.Minute)
	a.mustWait(op)
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Prepare); ok && to == a.id {
			return nil
		}
		return []wire.Message{m}
	}
	b.step(Promote{ID: 1, OldMasterDead: true})
	for b.r.role() != wire.RoleCandidate {
		c.pass(10 * time.Millisecond)
		if res, ok := b.results[1]; ok {
			t.Fatalf("promote b: %v", res.Err)
		}
	}
	// a's network is gone, and the Prepare with it: the others notice at once, a by its
	// clock.
	for _, n := range []*node{b, c.node("c")} {
		n.step(LinkDown{a.id, n.links[a.id], "cut"})
		delete(n.links, a.id)
	}
	delete(a.links, b.id)
	delete(a.links, c.node("c").id)
	if a.r.Lease() <= c.now {
		t.Fatal("a has no lease")
	}
	for !b.r.Status(c.now).Serving {
		c.pass(10 * time.Millisecond)
		if b.results[1].Err != nil {
			t.Fatal(b.results[1].Err)
		}
	}
	if c.now < a.r.Lease() {
		t.Errorf("a reads for another %v, and b serves", a.r.Lease().Sub(c.now))
	}
}

// Regression: a candidate hides its promise until it is durable. While its disk hung, the old master sent
// Join, got a refusal and an unchanged greeting, and retried in a tight loop.
func TestJoinsToAHungCandidateArePaced(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	c.unlink(a, b)
	c.unlink(a, c.node("c"))
	c.pass(3 * time.Second)
	b.frozen = true
	b.step(Promote{ID: 7})
	c.pass(time.Second)
	joins := 0
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if _, ok := m.(*wire.Join); ok && to == b.id {
			joins++
		}
		return []wire.Message{m}
	}
	c.link(a, b)
	c.pass(2 * time.Second)
	if joins == 0 || joins > 20 {
		t.Errorf("in 2 s it was asked %d times", joins)
	}
}

// Regression: on a path that drops large packets, the link stalls at the first record. Each reconnect reset
// the master's timer, so it reported healthy while a write blocked, and "majority" never excluded the slave.
func TestLinkThatPassesNoRecordsIsReportedOrAbandoned(t *testing.T) {
	for _, policy := range []roster.OnDegraded{roster.Suspend, roster.Majority} {
		c := three(t, policy)
		a, b := c.node("a"), c.node("b")
		conn := a.open("db1", 0)
		a.mustComplete(a.write(conn, 0, "x"))
		full := map[uint64]bool{} // by link
		c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
			session := a.links[b.id]
			if r, ok := m.(*wire.Append); ok && to == b.id && len(r.Records) > 0 {
				full[session] = true
			}
			if to == b.id && full[session] {
				return nil
			}
			return []wire.Message{m}
		}
		op := a.write(conn, 0, "y")
		began, timeout := c.now, a.r.cfg.PeerTimeout
		for range 8 {
			for range 20 {
				c.pass(timeout / 20)
				if done, _ := a.completed(op); !done && c.now.Sub(began) > 2*timeout {
					a.want(health.Suspended)
				}
			}
			c.unlink(a, b)
			c.link(a, b)
			c.run()
		}
		if done, _ := a.completed(op); done != (policy == roster.Majority) {
			t.Errorf("%v: after %v the write is answered: %v", policy, c.now.Sub(began), done)
		}
	}
}

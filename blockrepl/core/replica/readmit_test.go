package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Large packets were lost on the path to one server. All writes stopped for peer_timeout each time
// that its link came up, though it had taken nothing over it.
func TestStalledServerBlocksWritesOnlyOnce(t *testing.T) {
	for _, policy := range []roster.OnDegraded{roster.Majority, roster.Continue} {
		c := three(t, policy)
		a, s := c.node("a"), c.node("c")
		stuck := false
		c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
			if ap, ok := m.(*wire.Append); ok && to == s.id && len(ap.Records) > 0 {
				stuck = true
			}
			if stuck && to == s.id {
				return nil
			}
			return []wire.Message{m}
		}
		conn, stopped := a.open("db1", 0), time.Duration(0)
		for turn := range 20 {
			for range 50 {
				began, op := c.now, a.write(conn, 0, "x")
				for done := false; !done; done, _ = a.completed(op) {
					if c.pass(10 * time.Millisecond); c.now.Sub(began) > time.Minute {
						t.Fatalf("%v: in turn %d a write waits for ever", policy, turn)
					}
				}
				stopped += c.now.Sub(began) - 10*time.Millisecond
				c.pass(100 * time.Millisecond)
			}
			stuck = false
			c.unlink(a, s)
			c.link(a, s)
		}
		if stopped > 5*time.Second { // peer_timeout, and until the next tick
			t.Errorf("%v: writes stopped for %v in two minutes; want it once, for 2s", policy, stopped)
		}
	}
}

// A slow server that an operator had forgotten was in sync again within a second, and all writes
// were slow again.
func TestForgottenSlowServerStaysExcluded(t *testing.T) {
	c := three(t, roster.Suspend)
	a, s := c.node("a"), c.node("c")
	conn := a.open("db1", 0)
	slow := true
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		late := slow && c.now%Time(2*time.Second) < Time(300*time.Millisecond)
		switch m := m.(type) {
		case *wire.Ack:
			late = late && m.Incarnation == s.cfg.Incarnation
		case *wire.HeartbeatAck:
			late = late && m.Incarnation == s.cfg.Incarnation
		default:
			late = false
		}
		if late {
			return nil
		}
		return []wire.Message{m}
	}
	a.write(conn, 0, "x")
	c.pass(3 * time.Second)
	if res := a.command(func(id uint64) Event { return Forget{ID: id, Server: s.id} }); res == nil || res.Err != nil {
		t.Fatalf("forget c: %+v", res)
	}
	write := func(d time.Duration) {
		for end := c.now.Add(d); c.now < end; c.pass(50 * time.Millisecond) {
			a.mustComplete(a.write(conn, 0, "y"))
		}
	}
	write(5 * time.Minute)
	a.want(health.Degraded)
	slow = false
	write(probation.Most * time.Second)
	c.pass(5 * time.Second)
	a.want(health.Healthy)
}

// A slave answers its Stop when it is out of the in-sync set by its own disk, and acknowledges
// until then.
func TestGracefullyStoppedServerRemembersItsDeparture(t *testing.T) {
	for _, policy := range []roster.OnDegraded{roster.Majority, roster.Continue} {
		c := three(t, policy)
		a, s := c.node("a"), c.node("c")
		conn := a.open("db1", 0)
		s.step(Stop{ID: 1, Handover: true})
		a.mustComplete(a.write(conn, 0, "while it leaves"))
		c.run()
		if _, ok := s.results[1]; !ok {
			t.Fatalf("%v: c has not left; in sync are %s", policy, roster.Names(roster.IDs(a.r.hard.State.InSync)))
		}
		if inSync(&s.hard.State, s.id) {
			t.Errorf("%v: c stops, and is in sync by its own disk", policy)
		}
		c.pass(5 * time.Second)
		if inSync(&a.r.hard.State, s.id) {
			t.Errorf("%v: c was taken back while it stops", policy)
		}
		c.kill("c")
		a.mustComplete(a.write(conn, 0, "without it"))
		c.start("c")
		c.pass(2 * time.Second)
		a.want(health.Healthy)
	}
}

// A server that sends only Leaving is excluded at once, without waiting for the timeout.
func TestDepartingServerIsExcludedAtOnce(t *testing.T) {
	c := three(t, roster.Majority)
	a, s := c.node("a"), c.node("c")
	conn := a.open("db1", 0)
	a.step(Received{s.id, a.links[s.id], &wire.Leaving{Reason: "the server stops", Restart: true}})
	c.kill("c")
	a.mustComplete(a.write(conn, 0, "x"))
}

// Clients that saturate the disks keep a slave slightly behind. It must still be readmitted, or the volume
// would be a copy short for as long as they write.
func TestServerWithSteadyLagIsReadmitted(t *testing.T) {
	c := three(t, roster.Majority)
	a, s := c.node("a"), c.node("c")
	conn := a.open("db1", 0)
	c.kill("c")
	c.pass(3 * time.Second)
	var late []func() // c's messages arrive a second late
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		var by record.Incarnation
		switch m := m.(type) {
		case *wire.Ack:
			by = m.Incarnation
		case *wire.HeartbeatAck:
			by = m.Incarnation
		}
		if by != s.cfg.Incarnation || inSync(&a.r.hard.State, s.id) {
			return []wire.Message{m}
		}
		session, due := a.links[s.id], c.now.Add(time.Second)
		late = append(late, func() {
			if c.now >= due && a.links[s.id] == session {
				a.step(Received{s.id, session, m})
				session = 0
			}
		})
		return nil
	}
	c.start("c")
	began := c.now
	for !inSync(&a.r.hard.State, s.id) {
		if c.now.Sub(began) > time.Minute {
			t.Fatalf("c is not in sync after a minute of writes: %s", facts(a.r.Status(c.now).Reasons))
		}
		a.write(conn, 0, "x")
		c.pass(20 * time.Millisecond)
		for _, tell := range late {
			tell()
		}
		c.run()
	}
	if d := c.now.Sub(began); d < 10*time.Second {
		t.Errorf("c is in sync after %v, a second behind", d)
	}
}

// Clients write faster than the link carries as long as they do not wait for it, so the slave would fall ever
// further behind. It is readmitted with the first record that it acknowledges.
func TestServerOnASlowLinkIsReadmitted(t *testing.T) {
	const each = 10 * time.Millisecond // a record's time on the link
	c := newCluster(t, 2, roster.Majority)
	c.nodes[0].cfg.Create.OnDegraded = roster.Continue
	c.nodes[1].cfg.Create.OnDegraded = roster.Continue
	c.start("a", "b")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	conn := a.open("db1", 0)
	c.kill("b")
	c.pass(3 * time.Second)
	a.mustComplete(a.write(conn, 0, "alone"))
	type late struct {
		due Time
		ack *wire.Ack
	}
	var link []late
	free, sent := c.now, a.r.last.Seq // the link is free again then, and has carried so much
	heard := a.r.last
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if beat, ok := m.(*wire.HeartbeatAck); ok && to == a.id {
			beat.Durable = heard // it does not overtake
		}
		ack, ok := m.(*wire.Ack)
		if !ok || to != a.id {
			return []wire.Message{m}
		}
		free = max(free, c.now).Add(each * time.Duration(ack.Durable.Seq-min(sent, ack.Durable.Seq)))
		sent = max(sent, ack.Durable.Seq)
		link = append(link, late{free, ack})
		return nil
	}
	c.start("b")
	began := c.now
	var under []*Op
	for !inSync(&a.r.hard.State, b.id) {
		if c.now.Sub(began) > 10*time.Second {
			t.Fatalf("b is not in sync after 10 s: %+v", a.r.peer(b.id).probation)
		}
		under = slices.DeleteFunc(under, func(op *Op) bool { done, _ := a.completed(op); return done })
		for n := 0; n < 20 && len(under) < 4; n++ { // up to 2000 a second
			op := a.write(conn, 0, "x")
			if done, _ := a.completed(op); !done {
				under = append(under, op)
			}
		}
		c.pass(10 * time.Millisecond)
		for len(link) > 0 && link[0].due <= c.now {
			heard = link[0].ack.Durable
			a.step(Received{b.id, a.links[b.id], link[0].ack})
			link = link[1:]
		}
		c.run()
	}
	t.Logf("in sync after %v, at record %d", c.now.Sub(began), a.r.last.Seq)
}

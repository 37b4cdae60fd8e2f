package replica

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Regression: only forced promotions named the servers they excluded, although elections exclude silent
// servers too.
func TestPromotionNamesTheExcludedServers(t *testing.T) {
	for _, tc := range []struct {
		what    string
		kill    []string
		ask     Promote
		set     string
		reasons string
	}{
		{"switchover", nil, Promote{}, "a b c", ""},
		{"switchover beside a dead slave", []string{"c"}, Promote{}, "a b", "barred c"},
		{"take-over", []string{"a"}, Promote{}, "b c", "barred a"},
		{"take-over alone", []string{"a", "c"}, Promote{OldMasterDead: true}, "b", "barred a c"},
	} {
		c := three(t, roster.Suspend)
		c.node("a").mustComplete(c.node("a").write(c.node("a").open("db1", 0), 0, "x"))
		for _, name := range tc.kill {
			c.kill(name)
		}
		b := c.node("b")
		res := b.command(func(id uint64) Event { tc.ask.ID = id; return tc.ask })
		if res == nil || res.Err != nil {
			t.Fatalf("%s: %+v", tc.what, res)
		}
		if got := roster.Names(res.Report.InSync); got != tc.set || facts(res.Why) != tc.reasons {
			t.Errorf("%s: in sync %q, reasons %q; want %q, %q", tc.what, got, facts(res.Why), tc.set, tc.reasons)
		}
	}
}

// Regression: promoting the current master returned an error, which broke scripts that retry after a lost
// reply.
func TestPromotingTheMasterIsANoOp(t *testing.T) {
	for _, tc := range []struct {
		what  string
		begin func(c *cluster, a, b *node)
		set   string // "": refused
		says  string
	}{
		{"healthy", func(*cluster, *node, *node) {}, "a b c", ""},
		{"degraded", func(c *cluster, a, _ *node) {
			c.kill("c")
			a.command(func(id uint64) Event { return Forget{ID: id, Server: c.node("c").id} })
		}, "a b", "barred c"},
		{"suspended", func(c *cluster, _, _ *node) {
			c.kill("c")
			c.pass(3 * time.Second)
		}, "", "leads; waits-for c, down, cut"},
		{"unfinished", func(c *cluster, a, b *node) {
			b.command(func(id uint64) Event { return Promote{ID: id} })
			c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
				if _, ok := m.(*wire.Joined); ok {
					return nil
				}
				return []wire.Message{m}
			}
			a.command(func(id uint64) Event { return Promote{ID: id} })
		}, "", "becoming; awaits"},
		{"handing over", func(c *cluster, _, b *node) {
			c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
				if _, ok := m.(*wire.HandoverReady); ok {
					return nil
				}
				return []wire.Message{m}
			}
			b.step(Promote{ID: 1 << 40})
			c.run()
		}, "", "hands-over b"},
		{"fenced", func(c *cluster, _, b *node) {
			c.mangle = func(_ record.ServerID, m wire.Message) []wire.Message {
				switch m.(type) {
				case *wire.Prepare, *wire.Heartbeat, *wire.Append:
					return nil
				}
				return []wire.Message{m}
			}
			b.command(func(id uint64) Event { return Promote{ID: id} })
		}, "", "ending"},
	} {
		for _, ask := range []Promote{{}, {DryRun: true}, {AcceptLoss: true, OldMasterDead: true}} {
			c := three(t, roster.Suspend)
			a := c.node("a")
			tc.begin(c, a, c.node("b"))
			before, last := a.r.epoch(), a.r.last
			res := a.command(func(id uint64) Event { ask.ID = id; return ask })
			if res == nil || res.Report == nil || res.Report.Allowed != (tc.set != "") || (res.Err == nil) != (tc.set != "" || ask.DryRun) {
				t.Fatalf("%s, %+v: %+v", tc.what, ask, res)
			}
			rep := res.Report
			if !strings.Contains(facts(res.Why)+"; "+facts(rep.Why), tc.says) || rep.Already != rep.Allowed || roster.Names(rep.InSync) != tc.set || (rep.Epoch == before) != rep.Already {
				t.Errorf("%s, %+v: %+v, %+v", tc.what, ask, res, rep)
			}
			if a.r.role() != wire.RoleMaster || a.r.epoch() != before || a.r.last != last && tc.what == "healthy" {
				t.Errorf("%s, %+v: it is %v now, in epoch %v, at %v", tc.what, ask, a.r.role(), a.r.epoch(), a.r.last)
			}
		}
	}
}

// Regression: a server that discovered its data loss during a handover still became master, and never served.
func TestPromotionEndsWhenItsServerBecomesDistrusted(t *testing.T) {
	c := three(t, roster.Suspend)
	a, s := c.node("a"), c.node("c")
	s.still = true // its image lags
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	c.pass(50 * time.Millisecond)
	lacks := s.r.applied + 1
	c.show = func(n *node, e *Effects) {
		if n == s && slices.ContainsFunc(e.Sends, func(m Send) bool { _, is := m.Msg.(*wire.Handover); return is }) {
			s.later(func() { s.step(Unreadable{Seq: lacks, Apply: true}) })
		}
	}
	s.step(Promote{ID: 99})
	c.pass(10 * time.Second)
	if res := s.results[99]; !errors.Is(res.Err, ErrRefused) {
		t.Errorf("promote: %+v, want ErrRefused", res)
	}
	s.want(health.Diverged)
	if v := a.r.Status(c.now); v.Role != wire.RoleMaster || v.Epoch.Counter != 1 {
		t.Fatalf("a is %+v, want the master of epoch 1 still", v)
	}
	a.command(func(id uint64) Event { return Forget{ID: id, Server: s.id} })
	s.still = false
	c.pass(10 * time.Second)
	a.want(health.Healthy)
	s.want(health.Healthy)
}

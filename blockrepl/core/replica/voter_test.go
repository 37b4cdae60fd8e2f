package replica

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// cutOffFromForced makes a the old master of a set {a b} from which on_degraded = continue had
// dropped c; then the policy changed. b was promoted with the promise of c, which has all that
// it completed, and lost its data.
func cutOffFromForced(t *testing.T, policy roster.OnDegraded, noted bool) (c *cluster, a, b *node) {
	c = three(t, roster.Continue)
	a, b = c.node("a"), c.node("b")
	c.kill("c")
	c.pass(3 * time.Second)
	if !noted {
		c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
			if _, ok := m.(*wire.StateAck); ok && to == a.id {
				return nil
			}
			return []wire.Message{m}
		}
	}
	a.step(SetOptions{ID: 77, OnDegraded: policy})
	c.run()
	if now := a.r.state().OnDegraded; b.r.hard.State.OnDegraded != policy || noted != (now == policy) {
		t.Fatalf("a has on_degraded %v, b %v", now, b.r.hard.State.OnDegraded)
	}
	c.mangle = nil
	c.unlink(a, b)
	c.startApart([]string{"c"}, "a")
	c.pass(3 * time.Second)
	if policy != roster.Majority {
		if res := b.command(func(id uint64) Event { return Promote{ID: id} }); res == nil || res.Err != nil {
			t.Fatalf("promote b: %+v", res)
		}
	}
	c.pass(10 * time.Second)
	b.mustComplete(b.write(b.open("db2", 0), 0, "b leads"))
	if set := &b.r.hard.State; !inSync(set, c.node("c").id) {
		t.Fatalf("b has %v in sync, want c among them", roster.Names(roster.IDs(set.InSync)))
	}
	c.kill("b")
	b.replace()
	return c, a, b
}

// Regression: the old master still assumed the previous policy, with manual promotion only, after its peer
// had accepted the new one.
func TestForgettingReplacedSuccessorNeedsForceDuringPolicyChange(t *testing.T) {
	for _, policy := range []roster.OnDegraded{roster.Suspend, roster.Majority} {
		c, a, b := cutOffFromForced(t, policy, false)
		c.startApart([]string{"b"}, "c")
		c.pass(3 * time.Second)
		res := a.command(func(id uint64) Event { return Forget{ID: id, Server: b.id} })
		if res == nil || !errors.Is(res.Err, ErrRefused) {
			t.Errorf("%v: forget b: %+v, want a refusal", policy, res)
		}
		a.mustWait(a.write(a.open("db1", 0), 0, "a must not"))
	}
}

// Bug: c was once excluded with --no-majority. When b was later forgotten without a flag, a restarted old master
// took the earlier --no-majority as permission to lead without asking any peer.
func TestRestartNeedsAMajorityDespiteAnEarlierForce(t *testing.T) {
	for _, policy := range []roster.OnDegraded{roster.Suspend, roster.Majority} {
		c, a, b := cutOffFromForced(t, policy, true)
		c.kill("a")
		c.startApart([]string{"b"}, "c")
		c.startApart([]string{"a"}, "c")
		c.pass(3 * time.Second)
		a.command(func(id uint64) Event { return Forget{ID: id, Server: b.id} })
		w := a.write(a.open("db1", 0), 0, "a must not")
		c.pass(5 * time.Second)
		a.mustWait(w)
		if v := a.r.Status(c.now); !strings.Contains(facts(v.Reasons), "lost-data b") {
			t.Errorf("%v: a says %q", policy, facts(v.Reasons))
		}
	}
}

// Regression: a restored data directory also forgets promises and rosters. A copy older than the epoch or the
// volume formed a majority with a server that lacked completed writes, while the peers that remembered it
// were away.
func TestRestoredOldCopyDoesNotCountTowardAMajority(t *testing.T) {
	for _, policy := range []roster.OnDegraded{roster.Suspend, roster.Majority} {
		for _, blank := range []bool{true, false} {
			c := newCluster(t, 3, policy)
			a, b, d := c.node("a"), c.node("b"), c.node("c")
			older := *b
			c.start("a", "b", "c")
			c.pass(time.Second)
			if !blank {
				older = *b
				c.kill("a")
				c.start("a") // another epoch
				c.pass(time.Second)
			}
			c.kill("c")
			c.pass(3 * time.Second)
			if policy != roster.Majority {
				a.command(func(id uint64) Event { return Forget{ID: id, Server: d.id} })
			}
			a.mustComplete(a.write(a.open("db1", 0), 0, "without c"))
			c.kill("a")
			c.kill("b")
			b.putBack(&older)
			c.start("b", "c")
			c.pass(10 * time.Second)
			for _, n := range []*node{b, d} {
				if res := n.command(func(id uint64) Event { return Promote{ID: id} }); res == nil || !errors.Is(res.Err, ErrRefused) {
					t.Errorf("%v, blank %v: promote %v: %+v, want a refusal", policy, blank, n.id, res)
				}
			}
			c.start("a")
			c.pass(10 * time.Second)
			a.command(func(id uint64) Event { return Forget{ID: id, Server: b.id} })
			a.command(func(id uint64) Event { return Forget{ID: id, Server: b.id, Undo: true} })
			c.pass(10 * time.Second)
			a.want(health.Healthy)
		}
	}
}

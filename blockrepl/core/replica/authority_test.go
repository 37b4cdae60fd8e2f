package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Regression: while its survey waited for the hung master, a server promised and followed another candidate,
// and then deposed it.
func TestOneServerTakesOverFromAHungMaster(t *testing.T) {
	c := three(t, roster.Majority)
	a, b := c.node("a"), c.node("b")
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		switch m := m.(type) {
		case *wire.Heartbeat:
			if m.Epoch.Server == a.id {
				return nil
			}
		case *wire.StateUpdate:
			if m.State.Master() == a.id {
				return nil
			}
		}
		if to == a.id {
			return nil
		}
		return []wire.Message{m}
	}
	c.pass(10 * time.Second)
	if v := b.r.Status(c.now); v.Role != wire.RoleMaster || !v.Serving || v.Epoch.Counter != 2 {
		t.Fatalf("b is %v in epoch %v, want the master of epoch 2; %s", v.Role, v.Epoch, facts(v.Reasons))
	}
	b.want(health.Degraded)
	c.mangle = nil
	c.pass(5 * time.Second)
	for _, n := range c.nodes {
		n.want(health.Healthy)
	}
	if e := a.r.Epoch(); e != b.r.Epoch() || e.Counter != 2 {
		t.Errorf("a follows %v, b leads %v; want one epoch 2", e, b.r.Epoch())
	}
}

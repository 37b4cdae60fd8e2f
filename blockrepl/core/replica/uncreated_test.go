package replica

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A promise made before a configuration mismatch was known must not allow creating the volume with another
// server's member list.
func TestPromiseIsRefusedForADifferentServerList(t *testing.T) {
	c := newCluster(t, 3, roster.Suspend)
	c.start("b")
	b, a := c.node("b"), c.node("a")
	st := a.cfg.Create
	for _, members := range [][]roster.Member{st.Members[:2], st.Members} {
		var answers []string
		c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
			if p, ok := m.(*wire.Promise); ok {
				answers = append(answers, p.Reason)
			}
			return nil
		}
		st.Members = members
		c.session++
		b.step(LinkUp{a.id, c.session, a.cfg.Incarnation})
		b.step(Received{a.id, c.session, &wire.Prepare{Epoch: record.Epoch{Counter: 1, Server: a.id}, State: st}})
		c.run()
		if want := len(members) < 3; len(answers) != 1 || strings.Contains(answers[0], string(health.WhyServersDiffer)) != want {
			t.Errorf("b answers %q to a list of %d servers", answers, len(members))
		}
	}
}

package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Regression: a server announced a new incarnation before storing it, and the master wrote off the old one.
// After a power cut the old incarnation voted again.
func TestNewIncarnationIsAnnouncedOnlyWhenDurable(t *testing.T) {
	c := newCluster(t, 2, roster.Suspend)
	c.start("a", "b")
	c.pass(time.Second)
	a, b := c.node("a"), c.node("b")
	old := a.r.peer(b.id).server()
	c.kill("b")
	b.forgot, b.frozen = "the marks say that it held more", true
	c.start("b")
	c.pass(time.Second)
	if p := a.r.peer(b.id); p.statusMessage == nil || !p.statusMessage.Distrusted || p.server() != old {
		t.Errorf("a hears of %v, want %v, which forgot what it held", p.server(), old)
	}
	b.frozen = false
	for len(b.waiting) > 0 {
		id := b.waiting[0]
		b.waiting = b.waiting[1:]
		b.step(Stored{id})
		c.run()
	}
	if got := a.r.peer(b.id).server(); got == old {
		t.Errorf("a still takes b for %v", got)
	}
}

func TestBlankWitnessIsAdmittedUnderANewIncarnation(t *testing.T) {
	for name, evidence := range map[string]func(*node){
		"the peers remember it":        func(*node) {},
		"its marks remember it":        func(w *node) { w.forgot = "the volume has existed" },
		"0.5.0 has saved its distrust": func(w *node) { w.hard.DistrustReason = "a remembers more" },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, roster.Majority)
			for _, n := range c.nodes {
				n.cfg.Create.Members[2].Role = roster.Witness
			}
			a, w := c.node("a"), c.node("c")
			w.cfg.Imageless = true
			c.start("a", "b", "c")
			c.pass(5 * time.Second)
			old := w.r.me()
			c.kill("c")
			w.hard = saved.Hard{}
			w.memory = nil
			evidence(w)
			c.start("c")
			c.pass(10 * time.Second)
			w.want(health.Healthy)
			if m, _ := a.hard.State.Member(w.id); !m.Votes || m.Server == old || m.Incarnation != w.hard.Incarnation(w.cfg.Incarnation) {
				t.Errorf("the roster has %+v, want a vote for the saved successor of %v", m, old)
			}
		})
	}
}

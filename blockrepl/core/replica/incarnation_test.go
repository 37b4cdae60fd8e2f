package replica

import (
	"testing"
	"time"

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

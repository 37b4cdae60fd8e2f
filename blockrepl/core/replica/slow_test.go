package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

func TestMasterNamesTheServerThatDelaysWrites(t *testing.T) {
	c := three(t, roster.Majority)
	a, slow := c.node("a"), c.node("c")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "first"))
	write := func(n int, wait time.Duration) {
		for range n {
			slow.frozen = wait > 0
			op := a.write(conn, 0, "x")
			c.pass(wait)
			slow.frozen = false
			for _, id := range slow.waiting {
				slow.step(Stored{id})
			}
			slow.waiting = nil
			c.run()
			a.mustComplete(op)
		}
		c.pass(time.Second)
	}
	write(100, 0)
	if v := a.r.Status(c.now); !v.Slow.Server.IsZero() {
		t.Fatalf("%v is called slow, and nobody is", v.Slow.Server)
	}
	c.pass(10 * time.Second)
	for range 14 { // one disk that hesitates once is not slow
		write(20, 50*time.Millisecond)
		c.pass(4 * time.Second)
	}
	v := a.r.Status(c.now)
	if v.Slow.Server != slow.id || v.Slow.Wait < 50*time.Millisecond || v.Slow.Others > time.Millisecond {
		t.Fatalf("%+v is called slow, want c, with 50 ms: %+v", v.Slow, v.Peers)
	}
	if w := v.Peers[1].Waits; w.Writes < 100 || w.P99 < 50*time.Millisecond || w.P99 > 70*time.Millisecond {
		t.Errorf("writes waited %+v for c, want some 50 ms", w)
	}
	c.pass(80 * time.Second)
	write(100, 0)
	if v := a.r.Status(c.now); !v.Slow.Server.IsZero() {
		t.Errorf("%v is still called slow", v.Slow.Server)
	}
}

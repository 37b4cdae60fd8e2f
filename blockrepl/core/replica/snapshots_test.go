package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: the repeated Join counted as sending the roster, although the server refused it. So the master lacked that
// server's vote, and writes stopped when another copy failed.
func TestServerThatAwaitsItsResyncStillVotes(t *testing.T) {
	c := three(t, roster.Continue)
	a, spared := c.node("a"), c.node("c")
	conn := a.open("db1", 0)
	a.mustComplete(a.write(conn, 0, "x"))
	c.kill("c")
	op := a.write(conn, 0, "y")
	c.pass(5 * time.Second)
	a.mustComplete(op)

	a.step(Spare{All: true})
	c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		if j, ok := m.(*wire.Join); ok && to == spared.id {
			other := *j
			other.Match.Sum++ // so the server asks for a resync
			m = &other
		}
		return []wire.Message{m}
	}
	c.start("c")
	c.pass(time.Second)
	if p := a.r.peer(spared.id); p.state != health.Probe || p.joined {
		t.Fatalf("c is %v, want its resync to wait", p.state)
	}
	c.kill("b")
	op = a.write(conn, 0, "z")
	c.pass(5 * time.Second)
	a.mustComplete(op)
	if got, want := spared.hard.State.Number, a.hard.State.Number; got != want {
		t.Errorf("c has roster %d, want %d", got, want)
	}
}

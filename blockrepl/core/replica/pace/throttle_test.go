package pace

import (
	"fmt"
	"testing"
	"time"
)

func TestClientsAreThrottledOnlyForAServerThatFallsBehind(t *testing.T) {
	const s = 8 * time.Second
	for _, c := range []struct {
		what string
		o    CatchUp
		lag  int64 // now
		want int64
	}{
		{"takes nothing", CatchUp{lag: 1e9, least: 1e6, rate: 100}, 2e9, 0},
		{"falls behind", CatchUp{lag: 1e9, took: 8e6, least: 1e6}, 2e9, 750e3},
		{"gets no nearer", CatchUp{lag: 1e9, took: 8e6, least: 1e6}, 1e9, 750e3},
		{"gains", CatchUp{lag: 1e9, took: 8e6, least: 1e6}, 1e9 - 1e6, 0},
		{"gains since clients are slowed", CatchUp{lag: 1e9, took: 16e6, least: 1e6, rate: 750e3}, 1e9 - 4e6, 1500e3},
		{"is at the end", CatchUp{took: 8e6, least: 10}, 1e3, 0},
		{"was at the end for a moment", CatchUp{took: 8e6, least: 10, rate: 750e3}, 1e9, 750e3},
		{"had a bad time", CatchUp{lag: 1e9, took: 8e3, least: 1e6, best: 1e6}, 1e9, 250e3},
	} {
		c.o.since = 1
		if got := c.o.next(&Backlog{Now: 1 + s, Durable: 8000, Last: 8000 + c.o.least, Lag: c.lag}).rate; got != c.want {
			t.Errorf("a server that %s: %s a second may be numbered, want %d", c.what, fmt.Sprint(got), c.want)
		}
	}
}

package bubble

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// tally counts which fault of the profile `writers` met a server in which state, so that a run shows what it
// tried, and not only that it passed.
type tally struct {
	mu    sync.Mutex
	hits  map[string]int
	cover map[string]map[string]int // by fault and state
}

// Keys of hits.
const (
	plansPlayed  = "plans"
	undecided    = "undecided sectors"
	reflinkedOld = "reflinked old contents"
)

// A plan in which many clients send much again and again has a dozen sectors that
// nobody can decide about. More of them than undecidedMost for each plan, over
// undecidedLeast plans or more, would mean that plans pass unjudged.
const (
	undecidedMost  = 1
	undecidedLeast = 30
)

func (c *tally) hit(what string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hits[what] += n
}

func (c *tally) struck(fault, state string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cover[fault] == nil {
		c.cover[fault] = map[string]int{}
	}
	c.cover[fault][state]++
}

// missing are the faults that never struck, and the counts that must not stay 0. Like the methods below, it runs
// between plans.
func (c *tally) missing() (names []string) {
	for _, name := range append(slices.Clone(allFaults), stranded) {
		if len(c.cover[name]) == 0 && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	for _, name := range []string{reflinkedOld, secondStartRefused} {
		if c.hits[name] == 0 {
			names = append(names, name)
		}
	}
	return names
}

// check logs the counts. With whole set, each fault must have struck: one that never does proves nothing.
func (c *tally) check(t *testing.T, whole bool) {
	t.Log(c)
	played := c.hits[plansPlayed]
	if n := c.hits[undecided]; played >= undecidedLeast && n > undecidedMost*played {
		t.Errorf("%d sectors of %d plans cannot be decided within %d steps each", n, played, stepsMost)
	}
	if missing := c.missing(); whole && len(missing) > 0 {
		t.Errorf("never tried in %d plans: %q", played, missing)
	}
}

func (c *tally) String() string {
	var b strings.Builder
	fmt.Fprint(&b, c.hits)
	for _, fault := range slices.Sorted(maps.Keys(c.cover)) {
		fmt.Fprintf(&b, "\n%-16s", fault)
		for _, state := range slices.Sorted(maps.Keys(c.cover[fault])) {
			fmt.Fprintf(&b, "  %s %d", state, c.cover[fault][state])
		}
	}
	return b.String()
}

// doing is a server's activity when a fault meets it.
func (m *machine) doing() string {
	p := m.process()
	switch {
	case p == nil || p.dead():
		return "off"
	case p.paused.Load() != nil:
		return "paused"
	}
	st, ok := m.status()
	switch {
	case !ok:
		return "silent"
	case st.State == client.StateResyncing, st.State == client.StateCatchingUp, st.State == client.StateFailed,
		st.State == client.StateDiverged, st.State == client.StateSplitBrain:
		return string(st.State)
	case st.Role == "candidate":
		return "promoting"
	case st.State == client.StateSuspended && st.Role == "slave":
		return "lost"
	case st.State == client.StateSuspended:
		return "suspended"
	case st.Role == "slave":
		return "following"
	case st.Committed < st.Last:
		return "writing"
	}
	return "serving"
}

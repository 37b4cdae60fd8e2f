package bubble

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

var trailRuns = flag.Int("trails", 3, "how many runs TestAuditTrailHasEachCommandOnce plays")

// Operators take snapshots at any server, while servers lose power or are cut off, and a collector follows the trail at
// any server. In the end every server and the collector have each command at most once, with the outcome that its
// operator saw. No snapshot exists without an entry.
func TestAuditTrailHasEachCommandOnce(t *testing.T) {
	first := seedOf()
	for i := 0; i < *trailRuns && !t.Failed(); i++ {
		inBubble(t, first+uint64(i), 4, func(w *world) {
			r := w.rand('t')
			w.volume.OnDegraded = roster.Majority
			w.bootAll()
			w.awaitHealthy()
			w.net.setDelay(5 * time.Millisecond)
			anyMachine := func() *machine { return w.machines[r.IntN(len(w.machines))] }
			var collected collector
			acknowledged := map[string]bool{}
			for n := range 30 {
				name := fmt.Sprint("s", n)
				at := anyMachine()
				var typing sync.WaitGroup
				typing.Go(func() { acknowledged[name] = at.shell(context.Background(), "snapshot create vol0@"+name).status == 0 })
				victim := []*machine{at, anyMachine()}[r.IntN(2)]
				time.Sleep(time.Duration(r.IntN(80)) * time.Millisecond)
				fault := r.IntN(4)
				switch fault {
				case 0:
					victim.crash(r.IntN(100))
				case 1:
					w.cutOff(victim)
				}
				typing.Wait()
				collected.follow(anyMachine())
				w.net.heal()
				if fault == 0 {
					if err := victim.boot(); err != nil {
						w.fatalf("boot: %v", err)
					}
				}
				w.awaitHealthy()
			}
			time.Sleep(5 * peerTimeout)
			var exist client.VolumeSnapshots
			if err := w.machines[0].command("bookmarks", nil, &exist); err != nil || len(exist.Snapshots) < 10 {
				w.fatalf("%d snapshots, %v", len(exist.Snapshots), err)
			}
			collected.follow(w.machines[0])
			collected.check(w, "the collector", acknowledged, exist)
			for _, m := range w.machines {
				var fresh collector
				fresh.follow(m)
				fresh.check(w, m.name, acknowledged, exist)
			}
		})
	}
}

// collector reads the audit trail as a log collector does.
type collector struct {
	cursor  string
	entries []client.AuditEntry
	last    client.AuditTrail
}

func (c *collector) follow(m *machine) {
	c.last, _ = m.admin().Audit(context.Background(), client.AuditQuery{After: c.cursor, Cursors: true}) // the machine may be off
	for _, e := range c.last.Entries {
		c.entries = append(c.entries, e)
		c.cursor = e.Cursor
	}
}

func (c *collector) check(w *world, who string, acknowledged map[string]bool, exist client.VolumeSnapshots) {
	if len(c.last.Missing)+len(c.last.Unfinished) > 0 {
		w.errorf("%s: missing %q, unfinished %+v", who, c.last.Missing, c.last.Unfinished)
	}
	outcomes := map[string]client.Outcome{}
	for _, e := range c.entries {
		if outcomes[e.Args["name"]] != "" {
			w.errorf("%s has a command twice: %+v", who, e)
		}
		outcomes[e.Args["name"]] = e.Outcome
	}
	for name, done := range acknowledged {
		if done && outcomes[name] != client.OutcomeDone {
			w.errorf("%s has the outcome %q for the acknowledged snapshot %s", who, outcomes[name], name)
		}
	}
	for _, b := range exist.Snapshots {
		if o := outcomes[b.Name]; o == "" || o == client.OutcomeRefused {
			w.errorf("%s has the outcome %q for snapshot %s, which exists", who, o, b.Name)
		}
	}
}

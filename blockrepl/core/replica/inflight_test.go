package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/tail"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestInFlightCountsWorkAndReturnsToZero(t *testing.T) {
	c := three(t, roster.Suspend)
	a, b := c.node("a"), c.node("b")
	b.frozen = true
	op := a.write(a.open("db1", 0), 0, "x")
	c.run()
	if h := a.r.InFlight(); h.Conns != 1 || h.Attachments != 1 || h.Pending != 1 || h.Sent != 1 || h.Marks != 1 || h.Found != 1 {
		t.Errorf("with a write under way the master holds %+v", h)
	}
	if h := b.r.InFlight(); h.Storing == 0 {
		t.Errorf("with its disk hanging the slave holds %+v", h)
	}
	b.frozen = false
	(&script{}).fsync(b)
	c.pass(time.Second)
	a.mustComplete(op)
	for _, n := range c.nodes {
		h := n.r.InFlight()
		if h.Pending+h.Sent+h.Marks+h.Found+h.Reads+h.Lookups+h.Window+h.Early > 0 {
			t.Errorf("at rest %v holds %+v", n.id, h)
		}
		if what := n.r.Overfull(); what != "" {
			t.Errorf("%v holds too many %s: %+v", n.id, what, h)
		}
	}
}

func TestOverfullNamesTheExceededBound(t *testing.T) {
	c := three(t, roster.Suspend)
	for what, fill := range map[string]func(r *Replica){
		"pending forwards": func(r *Replica) {
			r.pending = slices.Repeat([]*Op{{Rec: &record.Record{}}}, pendingMax+wire.MaxRecords+1)
		},
		"header sums": func(r *Replica) {
			r.sums = tail.Sums{}
			for range 2 * tail.SumsMax {
				r.sums.Push(0, 0)
			}
		},
		"table records":         func(r *Replica) { r.clientMaps.Between = make([]writers.Change, 1) },
		"changes with a number": func(r *Replica) { r.numbered = make([]*Op, 1) },
		"remembered servers":    func(r *Replica) { r.memory.Servers = make([]wire.Memory, 7) },
		"entries of the table":  func(r *Replica) { r.clientMaps.Numbered.Entries = make([]writers.Entry, 5000) },
		"attachments":           func(r *Replica) { r.attachments = []*attachment{{}} },
		"lines of the epoch history": func(r *Replica) {
			r.hard.Epochs = make([]wire.EpochStart, EpochsMax+1)
		},
	} {
		r := *c.node("a").r
		m := *r.master
		r.master = &m
		if fill(&r); r.Overfull() != what {
			t.Errorf("with too many %s: %q", what, r.Overfull())
		}
	}
}

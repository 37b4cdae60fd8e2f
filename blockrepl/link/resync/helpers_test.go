package resync

import (
	"bytes"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// member is a copy in sync behind a link that takes delay for each answer.
type member struct {
	source
	slave   bool
	applied record.Seq
	doubts  repair.Set
	delay   time.Duration
	queues  bool // its link says that the answers are on their way
	silent  bool // after its probe
	leaves  bool // the epoch, during its first window
	queries atomic.Int64
	windows atomic.Int64 // that it has supplied
}

func (m *member) Leads(record.Epoch) bool           { return !m.slave }
func (m *member) Helps(record.Epoch) bool           { return m.slave && !m.over.Load() }
func (m *member) Applying() record.Seq              { return m.applied }
func (m *member) Doubts(x record.Extent) repair.Set { return m.doubts.Within(x) }

func (m *member) link(t *testing.T, im *image.Image, answers *Answers) Helper {
	m.committed = func() { m.over.Store(m.queries.Add(1) > 1 && m.leaves) }
	a := NewAnswerer(m, im, 1, nil, newJobs(), slog.New(slog.DiscardHandler))
	t.Cleanup(a.jobs.Stop)
	l := newLink("b", func(msg wire.Message) {
		out := msg.(*wire.ExtentData)
		if out.Length > 0 && out.Length < im.Size() { // not the map of holes
			m.windows.Add(1)
		}
		if m.slave && out.Length == 0 {
			answers.Deliver(out.ID, out)
			return
		}
		time.Sleep(m.delay + 5*time.Millisecond)
		answers.Deliver(out.ID, out)
	})
	ask := func(q *query) {
		if !m.silent || q.holes {
			a.enqueue(l, q)
		}
	}
	return Helper{func(q *wire.HashQuery) { ask(ofHashes(q)) }, func(q *wire.BlockQuery) { ask(ofBlocks(q)) }, func() bool { return m.queues }}
}

// The copy's base is 40, and the master is at 42. A helper that must not be used has other content.
func TestHelpersSupplyOnlyWhatTheyCanVouchFor(t *testing.T) {
	const windows, size = 16, 16 * windowBytes
	rnd, all := seeded(t), repair.Set{{Lo: 0, Hi: size}}
	right, wrong := openImage(t, size), openImage(t, size)
	for _, im := range []*image.Image{right, wrong} {
		im.UseSums(sumstest.Table())
		apply(t, im, image.Change{Kind: record.KindTrim, Len: size}) // gives the holes their sums
	}
	for off := int64(0); off < size; off += windowBytes {
		data := append(noise(rnd, Block), bytes.Repeat([]byte("x"), windowBytes-Block)...) // without holes, so that each window needs a query
		apply(t, right, image.Change{Kind: record.KindWrite, Off: off, Len: windowBytes, Data: data})
	}
	want := content(t, right)
	for name, c := range map[string]struct {
		master, helper *member
		least, most    int64 // of the helper's windows
		target         record.Seq
	}{
		"a helper that is ahead":      {&member{}, &member{applied: 45}, windows / 4, windows * 3 / 4, 45},
		"a distant one":               {&member{}, &member{applied: 40, delay: time.Second}, 1, inFlight, 42},
		"one behind a full link":      {&member{}, &member{applied: 45, delay: helperWait + 1500*time.Millisecond, queues: true}, 1, inFlight, 45},
		"one that is behind the base": {&member{}, &member{applied: 39}, 0, 0, 42},
		"one that falls silent":       {&member{}, &member{applied: 42, silent: true}, 0, 0, 42},
		"one that leaves the epoch":   {&member{}, &member{applied: 42, leaves: true}, 0, 0, 42},
		"one with doubts":             {&member{}, &member{applied: 42, doubts: all}, 0, 0, 42},
		"a master with doubts":        {&member{doubts: repair.Set{{Lo: 0, Hi: 4096}}}, &member{applied: 42}, 0, 0, 42},
	} {
		t.Run(name, func(t *testing.T) {
			copied, theirs := openImage(t, size), right
			if c.most == 0 {
				theirs = wrong
			}
			c.master.applied, c.helper.slave = 42, true
			synctest.Test(t, func(t *testing.T) {
				var answers Answers
				v, began := newTarget(copied), time.Now()
				master := c.master.link(t, right, &answers)
				o := v.task(size, master.Ask)
				o.AskBlocks = master.AskBlocks
				o.High, o.Helpers = 40, []Helper{c.helper.link(t, theirs, &answers)}
				c.master.delay = time.Millisecond // a probe ends first
				newCopier(t, v, &answers, newJobs()).Submit(o)
				if <-v.over; v.failed != nil {
					t.Fatal(v.failed)
				}
				if got := v.progress[len(v.progress)-1].Applied; got != c.target || time.Since(began) > 2*(helperWait+c.helper.delay) {
					t.Errorf("records are replayed up to %d, want %d; the copy took %v", got, c.target, time.Since(began))
				}
			})
			if n := c.helper.windows.Load(); n < c.least || n > c.most {
				t.Errorf("the helper has supplied %d windows, want %d to %d", n, c.least, c.most)
			}
			if !bytes.Equal(content(t, copied), want) {
				t.Error("the copy differs")
			}
		})
	}
}

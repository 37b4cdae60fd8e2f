package resync

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: copying.go, and a slave's Answerer. Does: spreads the windows of a copy over the master and the other
// copies in sync, its helpers. Goes to: the same two.
//
// After the copy, the records above its base S0 are replayed up to S1. That gives the state at S1 if each byte was
// copied from a state between the two, in the history of the task's epoch. A helper keeps all three bounds:
//
//	the history   It answers only while it follows that epoch with a consistent image, before and after it reads.
//	S1            Like the master it reports Applied, and S1 is the highest of all reports.
//	S0            A slave may lag. So it gets no window before it has reported a number from S0 on. That number was
//	              committed, and before each later read it waits until it has applied all that is.
//
// Only the master reports defects (lost or unverified blocks). A helper declines a window in which it has any, and is not
// asked at all while the master reports some.

// Helper sends resync queries to a slave in sync, which shares the master's work of supplying blocks.
type Helper struct {
	Ask       func(*wire.HashQuery)
	AskBlocks func(*wire.BlockQuery)
	Expects   func() bool // Transport.Expects
}

// supplier is a server that a resync asks for blocks: the master or a helper. Only copying.walk uses asked and took.
type supplier struct {
	Helper
	helps bool
	asked int           // the number of queries that the server has not answered yet
	took  time.Duration // how long the server's last answer took
}

// sources lists the servers that a resync may ask for blocks.
type sources struct {
	mu   sync.Mutex
	list []*supplier // the master first
}

// choose returns the supplier that will probably answer first. A slow one is tried again after a while.
func (s *sources) choose(masterOnly bool) *supplier {
	s.mu.Lock()
	defer s.mu.Unlock()
	best := s.list[0]
	if masterOnly {
		return best
	}
	due := func(o *supplier) time.Duration { return time.Duration(o.asked+1) * max(o.took, time.Millisecond) }
	for _, o := range s.list {
		o.took -= o.took / 64
		if due(o) < due(best) {
			best = o
		}
	}
	return best
}

func (s *sources) add(h Helper) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(s.list, &supplier{Helper: h, helps: true})
}

// dismiss stops using a helper that has answered too slowly. It never removes the master.
func (s *sources) dismiss(late *supplier) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = slices.DeleteFunc(s.list, func(o *supplier) bool { return o == late && o.helps })
}

// startProbingHelpers probes the task's helpers in the background, and adds each to the sources once its image is new enough.
// stop ends the probing.
func (c *copying) startProbingHelpers() (stop func()) {
	ctx, cancel := context.WithCancel(c.ctx)
	var all sync.WaitGroup
	for _, h := range c.task.Helpers {
		all.Go(func() {
			for range enlistTries {
				if c.probe(ctx, h) >= max(1, c.task.High) { // High is at least the base, the record number after which the replay begins
					c.sources.add(h)
					return
				}
				if !clock.Sleep(ctx, enlistPause) {
					return
				}
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

// probe returns the record number that a helper's image has reached, or 0 if the helper does not answer.
func (c *copying) probe(ctx context.Context, h Helper) record.Seq {
	ctx, cancel := context.WithTimeout(ctx, helperWait)
	defer cancel()
	id, answer := c.answers.Ask()
	defer c.answers.Drop(id)
	h.Ask(holeQuery(c.task.Epoch, id, 0, c.task.Size))
	select {
	case m := <-answer:
		return m.Applied
	case <-ctx.Done():
		return 0
	}
}

// help answers a resync query on a slave. The answer has length 0 if the query only probes the slave's record number,
// or if the slave declines because it has defects in the range or cannot read it.
func (a *Answerer) help(l Transport, m *query) {
	out := &wire.ExtentData{Epoch: m.Epoch, ID: m.ID, Offset: m.Offset}
	if !m.holes {
		c := comparison{Answerer: a, wait: l.Wait()}
		err := c.compareAll(m, out)
		a.reportDefects(out, c.lost, m.extents()...)
		if _, defects := splitDefects(out.Chunks); err == nil && len(defects) == 0 {
			out.Length = m.Length
		} else {
			out.Chunks = nil
		}
	}
	out.Applied = a.v.Applying()
	if a.v.Helps(m.Epoch) {
		l.Send(a.tag, out)
	}
}

package pacer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Gate admits the requests of one volume's clients, or the steps of one copier (background copy), in the order of their
// arrival. A nil Gate admits everything at once.
type Gate struct {
	v    *Volume
	load *load // the recent activity at this gate; all stages of one copier share it

	mu         sync.Mutex
	timeSlices timeSlices      // decides when clients' requests may start
	duty       *duty           // decides when a copier's steps may start; nil in a gate for clients
	waiting    []chan struct{} // one for each blocked request; only the first asks for admission
}

// Pass stands for a request that a Gate has admitted. The request is in flight until Leave is called.
type Pass struct {
	g *Gate
	ticket
}

// Stage returns a gate for another pipeline stage of the same copier. The new gate has its own limit on work in flight.
// The two gates pause together, and do not count each other as rivals.
func (g *Gate) Stage() *Gate { return &Gate{v: g.v, load: g.load, duty: new(duty)} }

// SetRank changes the priority of the background copy that this gate paces.
func (g *Gate) SetRank(rank Rank) {
	if g == nil {
		return
	}
	g.v.s.mu.Lock()
	defer g.v.s.mu.Unlock()
	g.load.rank = rank
}

// Enter waits until a request with a payload of n bytes may start. The only error is ctx's.
func (g *Gate) Enter(ctx context.Context, n int64) (Pass, error) { return g.enter(ctx, n+requestCost) }

func (g *Gate) enter(ctx context.Context, cost int64) (Pass, error) {
	if g == nil {
		return Pass{}, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) == 0 {
		if p, wait := g.tryLocked(cost); wait == 0 {
			return p, nil
		}
	}
	wake := make(chan struct{}, 1)
	g.waiting = append(g.waiting, wake)
	defer func() {
		g.waiting = slices.DeleteFunc(g.waiting, func(c chan struct{}) bool { return c == wake })
		g.wakeLocked()
	}()
	for ctx.Err() == nil {
		var late <-chan time.Time
		if g.waiting[0] == wake {
			p, wait := g.tryLocked(cost)
			if wait == 0 {
				return p, nil
			}
			late = time.After(wait)
		}
		g.mu.Unlock()
		select {
		case <-wake:
		case <-late:
		case <-ctx.Done():
		}
		g.mu.Lock()
	}
	return Pass{}, ctx.Err()
}

// tryLocked starts a request, or returns how long it must wait.
func (g *Gate) tryLocked(cost int64) (p Pass, wait time.Duration) {
	t := &g.timeSlices
	if g.duty == nil && t.passesAtOnce(cost) {
		return Pass{g, t.start(cost)}, 0
	}
	now, n := g.v.neighbours(g.load)
	if g.duty != nil {
		if again := g.duty.admit(now, cost, n); again != 0 {
			return Pass{}, g.v.markWait(g.load, now, again) - now
		}
		g.v.markStep(g.load, 1, 0)
		return Pass{g, g.duty.start(now, cost, n)}, 0
	}
	between := t.spent == 0
	if again := t.admit(now, cost, n); again != 0 {
		return Pass{}, again - now
	}
	if between && t.spent != 0 { // a time slice has begun: tell the other gates now, before its writes reach the journal
		g.v.s.mu.Lock()
		g.v.s.crowd.recordWrite(g.v.s.clock(), g.load, windowMin)
		g.v.s.mu.Unlock()
	}
	return Pass{g, t.start(cost)}, 0
}

// Leave ends the request. It must be called once, and never blocks. It ignores the zero Pass.
func (p Pass) Leave() {
	g := p.g
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.duty == nil && g.timeSlices.spent == 0 {
		g.timeSlices.done(0, p.ticket, Neighbours{})
		return
	}
	now, n := g.v.neighbours(g.load)
	if g.duty == nil {
		g.timeSlices.done(now, p.ticket, n)
	} else {
		g.duty.done(now, p.ticket, n)
		g.v.markStep(g.load, -1, g.duty.owed)
	}
	if g.timeSlices.spent == 0 {
		g.wakeLocked()
	}
}

func (g *Gate) wakeLocked() {
	if len(g.waiting) > 0 {
		clock.Signal(g.waiting[0])
	}
}

// Step waits until a copier may work on n bytes. The step lasts until end is called, or ctx ends. It should cover only
// the work that would slow clients, and no waiting for anything else. end may be called more than once.
func (g *Gate) Step(ctx context.Context, n int64) (end func(), err error) {
	p, err := g.enter(ctx, max(1, n))
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, p.Leave)
	return func() {
		if stop() {
			p.Leave()
		}
	}, nil
}

// Do waits until the copier may work on n bytes, and then runs work as one step.
func (g *Gate) Do(ctx context.Context, n int64, work func() error) error {
	p, err := g.enter(ctx, max(1, n))
	if err != nil {
		return err
	}
	defer p.Leave()
	return work()
}

// Serve runs work as this server's part of a copy step that a peer drives. Normally it waits as Do does. If quiet
// volumes are writing, it does not wait, because the peer is told about those volumes and pauses for them itself.
func (g *Gate) Serve(ctx context.Context, n int64, work func() error) error {
	if !g.Crowded() {
		return g.Do(ctx, n, work)
	}
	g.v.markBusy(g.load, 0)
	return work()
}

// Served records, without waiting, that this server has done its part of a copy step that a peer drives. It is for work
// that must not be delayed, because later steps may be waiting for it.
func (g *Gate) Served() { g.v.markBusy(g.load, 0) }

// Pause waits until the next step could start, or ctx ends.
func (g *Gate) Pause(ctx context.Context) {
	p, _ := g.enter(ctx, 1) // the error is ignored, because the caller's next step gets it too
	p.Leave()
}

// Portion returns how many of n bytes a copier's next step should process: all of them, or the whole number of MiB that
// the copier may have in flight.
func (g *Gate) Portion(n int64) int64 { return g.part(n, 1) }

// Piece is like Portion, for a copier that keeps several steps in flight, each with a share of the limit. It returns n,
// or a multiple of 256 KiB.
func (g *Gate) Piece(n int64) int64 { return g.part(n, pieces) }

func (g *Gate) part(n, parts int64) int64 {
	if g == nil {
		return n
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	_, beside := g.v.neighbours(g.load)
	if limit := g.duty.limit(beside); limit > 0 {
		return min(n, limit/parts)
	}
	return n
}

// Crowded reports whether quiet (lightly loaded) volumes are writing, for which the gate's work must make room.
func (g *Gate) Crowded() bool {
	if g == nil {
		return false
	}
	_, n := g.v.neighbours(g.load)
	return n.Writes > 0
}

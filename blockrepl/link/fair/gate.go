package fair

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Gate admits the requests of one load, in the order of their arrival. Step, Portion, Serve and Crowded treat a nil
// Gate as one without neighbours.
type Gate struct {
	v    *Volume
	load load

	mu      sync.Mutex
	turns   turns
	waiting []chan struct{} // one for each blocked request; only the first asks turns
}

// Pass is a request in flight.
type Pass struct {
	g *Gate
	ticket
}

// Enter waits until a request with a payload of n bytes may start. The only error is ctx's.
func (g *Gate) Enter(ctx context.Context, n int64) (Pass, error) { return g.enter(ctx, n+requestCost) }

func (g *Gate) enter(ctx context.Context, cost int64) (Pass, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) == 0 && g.admitLocked(cost) == 0 {
		return Pass{g, g.turns.start(cost)}, nil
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
			d := g.admitLocked(cost)
			if d == 0 {
				return Pass{g, g.turns.start(cost)}, nil
			}
			late = time.After(d)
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

// admitLocked returns how long a request must wait.
func (g *Gate) admitLocked(cost int64) time.Duration {
	t := &g.turns
	if t.unhindered(cost) {
		return 0
	}
	now, n := g.v.neighbours(&g.load)
	between := t.spent == 0
	if again := t.admit(now, cost, n); again != 0 {
		return again - now
	}
	if between && t.spent != 0 { // other gates need to know now, before the journal shows it
		g.v.s.mu.Lock()
		g.v.s.crowd.saw(g.v.s.clock(), &g.load, windowMin)
		g.v.s.mu.Unlock()
	}
	return 0
}

// Leave ends the request. It must be called once, and never blocks. It ignores the zero Pass.
func (p Pass) Leave() {
	g := p.g
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.turns.spent == 0 {
		g.turns.done(0, p.ticket, Neighbours{})
		return
	}
	now, n := g.v.neighbours(&g.load)
	g.turns.done(now, p.ticket, n)
	if g.turns.spent == 0 {
		g.wakeLocked()
	}
}

func (g *Gate) wakeLocked() {
	if len(g.waiting) > 0 {
		select {
		case g.waiting[0] <- struct{}{}:
		default:
		}
	}
}

// Step waits until background work on n bytes may start. The step lasts until end is called, or ctx ends.
func (g *Gate) Step(ctx context.Context, n int64) (end func(), err error) {
	if g == nil {
		return func() {}, nil
	}
	p, err := g.enter(ctx, n)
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

// Portion returns how many of n bytes the next step should take: all of them, or a whole number of MiB.
func (g *Gate) Portion(n int64) int64 {
	if !g.Crowded() {
		return n
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return min(n, g.turns.window.size())
}

// Serve notes that this server does its part of a step, so that the server that drives it learns of the quiet
// volumes here. It returns Crowded.
func (g *Gate) Serve() bool {
	if g != nil {
		g.v.saw(&g.load, windowMin)
	}
	return g.Crowded()
}

// Crowded reports whether the load has quiet neighbours, and so proceeds in turns.
func (g *Gate) Crowded() bool {
	if g == nil {
		return false
	}
	_, n := g.v.neighbours(&g.load)
	return n.Writes > 0
}

package throttle

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/core/bucket"
)

// probeBytes is the length of the read with which a client asks, on a new connection, whether its server is alive
// (client.Lookout). It would leave a server that made this read wait.
const probeBytes = 512

// Flow is the requests of one client connection. They pass the gate in the order of their arrival. It is safe for
// concurrent use, and needs no closing.
type Flow struct {
	gate  *Gate
	route uint64

	// Guarded by gate.mu.
	account bucket.Account
	limited bool // a request has reached a limit
}

// NewFlow returns the flow of a new connection. route is its door's, or 0. Flows with the same client get
// one share of the limits together; "" is equal to no other.
func (g *Gate) NewFlow(route uint64, client string) *Flow {
	return &Flow{gate: g, route: route, account: bucket.Account{Client: client}}
}

func costOf(bytes int) bucket.Amount {
	return bucket.Amount{bucket.Requests: 1, bucket.Bytes: float64(bytes)}
}

// ReadNow calls read if a read of that many bytes may start at once. The read counts only if it is done.
func (f *Flow) ReadNow(bytes int, read func() (done bool, err error)) (bool, error) {
	g := f.gate
	if !g.limited.Load() {
		return read()
	}
	g.mu.Lock()
	paid := f.takeLocked(bytes)
	g.mu.Unlock()
	if !paid {
		return false, nil
	}
	done, err := read()
	if !done && err == nil {
		g.mu.Lock()
		g.bucket.Refund(g.now(), &f.account, costOf(bytes))
		g.mu.Unlock()
	}
	return done, err
}

// Read waits until a read of that many bytes may start. It fails only if ctx ends.
func (f *Flow) Read(ctx context.Context, bytes int) error {
	return f.wait(ctx, bytes, bytes <= probeBytes)
}

// Change is like Read, for a change with a payload of that many bytes. Trims and zeroes have none.
func (f *Flow) Change(ctx context.Context, bytes int) error {
	return f.wait(ctx, bytes, false)
}

func (f *Flow) takeLocked(bytes int) bool {
	g := f.gate
	now := g.now()
	paid := g.bucket.Take(now, &f.account, costOf(bytes))
	g.borrowLocked(now)
	return paid
}

func (f *Flow) wait(ctx context.Context, bytes int, maybeProbe bool) error {
	g := f.gate
	if !g.limited.Load() {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if f.takeLocked(bytes) {
		return nil
	}
	began := g.now()
	probe := maybeProbe && !f.limited
	f.limited = true
	if probe || began < g.hurried[f.route] {
		return nil
	}
	started := make(chan struct{})
	r := &bucket.Request{Cost: costOf(bytes), Start: func() { close(started) }}
	g.bucket.Queue(began, &f.account, r)
	g.waiting[f]++
	g.noteLocked(began, g.bucket.Lacks())
	g.borrowLocked(began)

	g.mu.Unlock()
	var err error
	select {
	case <-started:
	case <-ctx.Done():
		err = ctx.Err()
	}
	g.mu.Lock()

	if err != nil {
		f.account.Withdraw(r)
	}
	g.waiting[f]--
	if g.waiting[f] == 0 {
		delete(g.waiting, f)
	}
	g.waits++
	g.waited += g.now() - began
	return err
}

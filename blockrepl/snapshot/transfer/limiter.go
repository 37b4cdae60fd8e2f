package transfer

import (
	"context"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Limiter bounds the snapshot requests that all volumes of a server send and answer at a time. The zero value is ready
// for use.
type Limiter struct {
	answers semaphore

	mu   sync.Mutex
	asks map[record.ServerID]chan struct{} // a token for each request in flight to that server
}

// ask waits until fewer than asksMax requests to server id are in flight, and takes a slot. A thousand volumes that
// start at once would otherwise use up the requests that the other server accepts, and crowd out commands.
func (t *Limiter) ask(ctx context.Context, id record.ServerID) (release func(), err error) {
	t.mu.Lock()
	if t.asks == nil {
		t.asks = map[record.ServerID]chan struct{}{}
	}
	if t.asks[id] == nil {
		t.asks[id] = make(chan struct{}, asksMax)
	}
	tokens := t.asks[id]
	t.mu.Unlock()
	return func() { <-tokens }, clock.Take(ctx, tokens)
}

// semaphore is a semaphore whose limit may change.
type semaphore struct {
	mu    sync.Mutex
	taken int
	freed chan struct{} // closed at the next release
}

// take waits until fewer than limit() slots are taken, and takes one. The caller must call release unless it gets an
// error.
func (t *semaphore) take(ctx context.Context, limit func() int) error {
	for {
		most := limit()
		t.mu.Lock()
		if t.taken < most {
			t.taken++
			t.mu.Unlock()
			return nil
		}
		if t.freed == nil {
			t.freed = make(chan struct{})
		}
		freed := t.freed
		t.mu.Unlock()
		select {
		case <-freed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (t *semaphore) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.taken--
	if t.freed != nil {
		close(t.freed)
		t.freed = nil
	}
}

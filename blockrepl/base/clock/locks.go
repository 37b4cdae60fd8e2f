package clock

import (
	"context"
	"sync"
)

// Locks has one lock for each key, and a wait for it ends with a context. The zero value is ready for use.
type Locks[Key comparable] struct {
	mu   sync.Mutex
	held map[Key]chan struct{} // each channel is closed when its lock is released
}

// Lock waits for the lock of key. It returns the context's error if ctx ends first.
func (l *Locks[Key]) Lock(ctx context.Context, key Key) (unlock func(), err error) {
	for {
		released, got := l.try(key)
		if got {
			return func() { l.release(key) }, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (l *Locks[Key]) try(key Key) (released <-chan struct{}, got bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if other := l.held[key]; other != nil {
		return other, false
	}
	if l.held == nil {
		l.held = map[Key]chan struct{}{}
	}
	l.held[key] = make(chan struct{})
	return nil, true
}

func (l *Locks[Key]) release(key Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.held[key])
	delete(l.held, key)
}

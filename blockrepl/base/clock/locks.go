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

// Lock waits until all keys are free, and takes them together, so callers cannot deadlock. It returns the context's
// error if ctx ends first.
func (l *Locks[Key]) Lock(ctx context.Context, keys ...Key) (unlock func(), err error) {
	for released := l.try(keys); released != nil; released = l.try(keys) {
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return func() { l.release(keys) }, nil
}

// IsHeld reports whether the lock of key is taken.
func (l *Locks[Key]) IsHeld(key Key) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held[key] != nil
}

// try takes all keys and returns nil, or takes none and returns the channel of one that is held.
func (l *Locks[Key]) try(keys []Key) (released <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		if other := l.held[key]; other != nil {
			return other
		}
	}
	if l.held == nil {
		l.held = map[Key]chan struct{}{}
	}
	for _, key := range keys {
		l.held[key] = make(chan struct{})
	}
	return nil
}

func (l *Locks[Key]) release(keys []Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		if released := l.held[key]; released != nil { // keys may name one twice
			close(released)
			delete(l.held, key)
		}
	}
}

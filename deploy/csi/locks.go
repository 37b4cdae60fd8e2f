package main

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// locks serializes the calls for each volume. The zero value is ready to use.
type locks struct {
	mu   sync.Mutex
	held map[string]chan struct{} // closed on release
}

// acquire waits until all keys are free and takes them together, so callers cannot deadlock.
func (l *locks) acquire(ctx context.Context, keys ...string) (release func(), err error) {
	for {
		l.mu.Lock()
		i := slices.IndexFunc(keys, func(key string) bool { return l.held[key] != nil })
		if i < 0 {
			defer l.mu.Unlock()
			return l.takeLocked(keys), nil
		}
		released := l.held[keys[i]]
		l.mu.Unlock()
		select {
		case <-released:
		case <-ctx.Done():
			return nil, status.Errorf(codes.Aborted, "an earlier call for %s is still running; try again when it has ended", keys[i])
		}
	}
}

func (l *locks) takeLocked(keys []string) (release func()) {
	if l.held == nil {
		l.held = map[string]chan struct{}{}
	}
	released := make(chan struct{})
	for _, key := range keys {
		l.held[key] = released
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, key := range keys {
			delete(l.held, key)
		}
		close(released)
	}
}

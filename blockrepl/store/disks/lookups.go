package disks

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: a goroutine that serves all volumes, and must look at a path that the operator has named. Does: limits
// the wait, because even stat blocks on a network file system that hangs. Goes to: the caller.

// How long Look waits.
const (
	// Briefly is for a caller that can do without the answer.
	Briefly = time.Second
	// Patiently is for a caller that fails without the answer. It leaves a sleeping drive the time to start.
	Patiently = 30 * time.Second
)

// Lookups remembers the calls that Look has abandoned. The zero value is ready, and safe for concurrent use.
type Lookups struct {
	mu      sync.Mutex
	overdue map[lookup]chan struct{} // closed when the call ends
}

type lookup struct {
	path     string
	patience time.Duration
}

// Look returns the results of f, or an error after patience. f uses path, and must be safe to finish late, because it may
// outlive Look. While such a call is overdue, Look fails at once, so that calls do not pile up on a hung disk.
func Look[T any](l *Lookups, path string, patience time.Duration, f func() (T, error)) (T, error) {
	return Ask(func(call func()) error {
		if key := (lookup{path, patience}); l.isOverdue(key) || !l.await(key, call) {
			return fmt.Errorf("the disk of %s has not answered for %v", path, patience)
		}
		return nil
	}, f)
}

func (l *Lookups) isOverdue(key lookup) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.overdue, func(_ lookup, done chan struct{}) bool { return clock.IsClosed(done) })
	return l.overdue[key] != nil
}

// await starts call, and reports whether it has ended in time.
func (l *Lookups) await(key lookup, call func()) bool {
	done := make(chan struct{})
	go func() {
		call()
		close(done)
	}()
	select {
	case <-done:
		return true
	case <-time.After(key.patience):
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.overdue == nil {
		l.overdue = map[lookup]chan struct{}{}
	}
	l.overdue[key] = done
	return false
}

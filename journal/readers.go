package journal

import "sync"

// readers counts the active reads, because pebble panics if it is closed while an iterator or value is held.
// A caller's fn, which may take arbitrarily long, runs outside the count.
type readers struct {
	mu     sync.Mutex
	inside int
	closed bool
	empty  sync.Cond // signalled when inside reaches 0 after close, which also sets its L
}

// enter registers a read, which the caller must end with leave. After close it registers nothing, and returns
// ErrClosed.
func (r *readers) enter() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return ErrClosed
	}
	r.inside++
	return nil
}

func (r *readers) leave() {
	r.mu.Lock()
	r.inside--
	if r.closed && r.inside == 0 {
		r.empty.Broadcast()
	}
	r.mu.Unlock()
}

// close rejects new readers and waits for the active ones.
func (r *readers) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	r.empty.L = &r.mu
	for r.inside > 0 {
		r.empty.Wait()
	}
}

package journal

import "sync"

// users counts the calls that are using pebble, because pebble panics if it is closed under them.
// A caller's fn, which may take arbitrarily long, runs outside the count.
type users struct {
	mu     sync.Mutex
	inside int
	closed bool
	empty  sync.Cond // signalled when inside reaches 0 after close, which also sets its L
}

// enter registers a call, which the caller must end with leave. After close it registers nothing, and returns
// ErrClosed.
func (u *users) enter() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.closed {
		return ErrClosed
	}
	u.inside++
	return nil
}

func (u *users) leave() {
	u.mu.Lock()
	u.inside--
	if u.closed && u.inside == 0 {
		u.empty.Broadcast()
	}
	u.mu.Unlock()
}

// close rejects new users and waits for the active ones.
func (u *users) close() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.closed = true
	u.empty.L = &u.mu
	for u.inside > 0 {
		u.empty.Wait()
	}
}

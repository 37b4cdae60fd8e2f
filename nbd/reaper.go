package nbd

import (
	"fmt"
	"time"
)

// sample holds a connection's byte and request counts from when the reaper last saw it make progress.
type sample struct {
	since         time.Time // when the counts were taken; zero if no transfer was under way
	in, out, reqs uint64
}

// runReaper aborts dead connections once a second. It looks for clients that left while their reader was blocked
// elsewhere, and for clients that stopped in the middle of a message or do not read their replies. One goroutine serves
// all connections, so that requests need no timers. It ends when the server closes, or when no connection is left.
func (s *Server) runReaper() {
	t := time.NewTicker(reapEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-s.ctx.Done():
			return
		}
		if s.reap(time.Now()) {
			return
		}
	}
}

// reap examines every connection and aborts the dead ones; true means that the reaper has nothing left to do.
func (s *Server) reap(now time.Time) bool {
	s.mu.Lock()
	if len(s.conns) == 0 {
		s.reaping = false // the next connection starts a new reaper
		s.mu.Unlock()
		return true
	}
	dead := map[*conn]error{}
	for c, st := range s.conns {
		if err := s.examine(c, st, now); err != nil {
			dead[c] = err
		}
	}
	s.mu.Unlock()
	for c, err := range dead {
		c.abort(err)
	}
	return false
}

// examine returns the reason why a connection must end, or nil.
func (s *Server) examine(c *conn, st *connState, now time.Time) error {
	if !c.in.reading.Load() && c.client.Gone() {
		return ErrPeerClosed // the reader is blocked elsewhere, and would not notice the closed socket
	}
	if st.waiting != nil || !(c.in.mid.Load() || c.out.busy()) {
		st.sample.since = time.Time{} // not stalled: the connection is idle, or in its handshake, which has its own deadline
		return nil
	}
	in := c.in.total.Load()
	out := c.out.total.Load()
	reqs := c.stats.requests.Load()
	last := st.sample
	if last.since.IsZero() || in-last.in >= stallBytes || out-last.out >= stallBytes || reqs != last.reqs {
		st.sample = sample{since: now, in: in, out: out, reqs: reqs}
		return nil
	}
	if took := now.Sub(last.since); took >= s.limits.StallTimeout {
		return fmt.Errorf("%d bytes in and %d out in %v: %w", in-last.in, out-last.out, took, ErrStalled)
	}
	return nil
}

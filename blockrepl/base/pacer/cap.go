package pacer

import "time"

// Cap limits the rate at which this server sends the data of copiers to other servers, in bytes a second. 0 means no
// limit. It must be called before any copier starts.
func (s *Server) Cap(rate int64) { s.capRate = rate }

// Reserve books n bytes of the cap, and returns how long the caller must wait before it sends them. Callers are served in
// their order, and time that nobody has used is lost, so there is no burst after a pause.
func (s *Server) Reserve(n int64) time.Duration {
	if s.capRate == 0 {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock()
	begins := max(now, s.bookedUntil)
	s.bookedUntil = begins + time.Duration(float64(n)/float64(s.capRate)*float64(time.Second))
	return begins - now
}

package nbd

// Draining reports whether a connection has been asked to stop reading.
func Draining(s *Server) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if c.draining.Load() {
			return true
		}
	}
	return false
}

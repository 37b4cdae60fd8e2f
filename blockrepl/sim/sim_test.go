package sim

import "testing"

// Bug: a schedule that panicked ended there, and counted as passed.
func TestPanicIsAFailure(t *testing.T) {
	s := New(1, Options{})
	s.nodes = nil
	if f := s.Run(); f == nil || f.Rule != "no panic" {
		t.Errorf("a schedule that panics gives %v", f)
	}
}

package bubble

import "sync"

func init() {
	kinds["cut-in"] = kind{fault: (*trial).cutInACall, variants: []string{"journal", "other"}, needs: inMemory}
}

// cutInACall cuts a server off at one of its next fsyncs. It has then stored a step of a command that the others lack,
// which a cut at a random time rarely achieves.
func (t *trial) cutInACall(s *scene) func() {
	p := s.m.process()
	if p == nil {
		return nil
	}
	var once sync.Once
	place, reconnect := s.with, func() {}
	s.with = "alone"
	p.disk.arm(&fault{place: place, kinds: syncs, after: max(0, s.n%4-1), do: func() {
		once.Do(func() {
			t.tracef("%s is cut off", s.m.name)
			reconnect = t.cut(s)
		})
	}})
	return func() {
		once.Do(func() {})
		reconnect()
	}
}

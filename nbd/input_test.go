package nbd

import (
	"net"
	"sync/atomic"
	"testing"
)

// trickle is a connection that delivers one byte for each read.
type trickle struct{ net.Conn }

func (trickle) Read([]byte) (int, error) { return 1, nil }

// If the reaper saw an idle connection between two bytes of one message, it would restart the stall timer.
func TestMessageStaysUnfinishedBetweenItsReads(t *testing.T) {
	const size = 1 << 20
	for name, receive := range map[string]func(*input) error{
		"header":          func(in *input) error { return in.fill(size) },
		"payload":         func(in *input) error { return in.readFull(make([]byte, size)) },
		"skipped payload": func(in *input) error { return in.discard(size) },
	} {
		in := &input{conn: trickle{}, buf: make([]byte, size)}
		var done atomic.Bool
		go func() {
			defer done.Store(true)
			if err := receive(in); err != nil {
				t.Error(err)
			}
		}()
		idle := 0
		for !done.Load() {
			if in.total.Load() > 1 && !in.mid.Load() && in.total.Load() < size {
				idle++
			}
		}
		if idle > 0 {
			t.Errorf("%s: the connection looked idle %d times in the middle of the message", name, idle)
		}
		if in.mid.Load() {
			t.Errorf("%s: the message looks unfinished after its last byte", name)
		}
	}
}

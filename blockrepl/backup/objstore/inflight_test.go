package objstore

import (
	"testing"
	"time"
)

func TestFullNetworkGetsNoMoreRequests(t *testing.T) {
	var w window
	for range 1000 {
		w.note(time.Duration(w.size())*time.Second, true)
		if w.size() < ChunksInFlight || w.size() > 2*ChunksInFlight {
			t.Fatalf("%d requests in flight", w.size())
		}
	}
}

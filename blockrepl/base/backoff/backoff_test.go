package backoff

import (
	"math"
	"testing"
	"time"
)

func TestPauseDoublesUpToItsBound(t *testing.T) {
	p := Policy{time.Second, 5 * time.Second}
	for failures, want := range map[int]time.Duration{0: 1, 1: 1, 2: 2, 3: 4, 4: 5, math.MaxInt: 5} {
		if got := p.After(failures); got != want*time.Second {
			t.Errorf("after %d failures: got %v, want %v", failures, got, want*time.Second)
		}
	}
	if got := (Policy{time.Minute, time.Second}).After(1); got != time.Second {
		t.Errorf("with Min above Max: got %v, want Max", got)
	}
}

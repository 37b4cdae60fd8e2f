package clock

import (
	"testing"
	"time"
)

func TestTimersConvergeAndAreNeverEarly(t *testing.T) {
	const period, late = 250 * time.Millisecond, 3 * time.Millisecond
	fired := map[time.Duration]bool{}
	for age := time.Duration(0); age < period; age += time.Millisecond {
		at := age
		for at < 30*period {
			wait := AtLeast(at, period)
			if wait < period || wait > period*9/8 {
				t.Fatalf("at %v: got a wait of %v", at, wait)
			}
			at += wait + late
		}
		fired[at] = true
	}
	if len(fired) != 1 {
		t.Errorf("the timers still fire at %d different times", len(fired))
	}
}

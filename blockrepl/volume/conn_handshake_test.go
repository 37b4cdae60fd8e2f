package volume

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

func TestWrongClockMovesAGreetingOnlyWithinItsSlack(t *testing.T) {
	const answer = 20 * time.Millisecond // the way from the member to the door
	greeted, wall := replica.Time(time.Hour), time.Unix(1e9, 0)
	for _, c := range []struct{ delay, ahead, wantOff time.Duration }{
		{time.Minute, 0, 0},
		{time.Minute, time.Millisecond, time.Millisecond},
		{time.Minute, greetingSlack, -answer},
		{time.Minute, -time.Second, -answer},
		{time.Millisecond, 2 * time.Millisecond, -answer}, // no greeting follows its Connect
	} {
		f := First{Takeover: true, Took: c.delay + answer, Greeted: wall.Add(c.ahead).UnixNano()}
		got := f.greeting(greeted.Add(c.delay), greeted.Add(2*time.Minute), wall.Add(2*time.Minute))
		if off := got.Sub(greeted); off != c.wantOff {
			t.Errorf("delayed by %v, with a clock %v ahead: the greeting is off by %v, want %v", c.delay, c.ahead, off, c.wantOff)
		}
	}
}

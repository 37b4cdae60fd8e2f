package archive

import (
	"testing"
	"time"
)

func TestSegmentsStaySmallWhereLargeOnesDoNotHelp(t *testing.T) {
	first, last := stride{1, SegmentBytes}, stride{SegmentsInFlight, largeSegmentBytes}
	for name, c := range map[string]struct {
		from, want   stride
		took, ending time.Duration
	}{
		"near":    {first, stride{SegmentsInFlight, SegmentBytes}, time.Second, time.Millisecond},
		"distant": {first, last, time.Second, time.Second},
		"slow":    {last, first, time.Minute, time.Second},
	} {
		for range 10 {
			c.from = c.from.after(c.took, c.ending)
		}
		if c.from != c.want {
			t.Errorf("%s: got %v, want %v", name, c.from, c.want)
		}
	}
}

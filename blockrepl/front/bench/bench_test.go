package bench

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestSummaryHasTheMedianAndThe99thPercentile(t *testing.T) {
	for count, want := range map[int]client.Latency{
		0:   {},
		1:   {Count: 1, MedianMilli: 1, P99Milli: 1},
		3:   {Count: 3, MedianMilli: 2, P99Milli: 3},
		200: {Count: 200, MedianMilli: 100, P99Milli: 198},
	} {
		var samples []time.Duration
		for milli := count; milli > 0; milli-- {
			samples = append(samples, time.Duration(milli)*time.Millisecond)
		}
		if got := summarize(samples); got != want {
			t.Errorf("%d samples: got %+v, want %+v", count, got, want)
		}
	}
}

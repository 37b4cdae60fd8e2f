package resync

import (
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Progress is the progress of a resync.
type Progress struct {
	Source      record.ServerID
	Done, Total int64         // bytes
	Sent        int64         // bytes that differed
	Left        time.Duration // estimated from the rate so far; 0 if nothing is done yet
}

// effort counts the bytes that a resync has compared, and those that it still expects to compare, to estimate the time
// left. Skipped holes take no time, so they are in neither count.
type effort struct{ spent, remaining atomic.Int64 }

func (e *effort) spend(n int64) {
	e.spent.Add(n)
	e.remaining.Add(-n)
}

func (e *effort) left(took time.Duration) time.Duration {
	if spent := e.spent.Load(); spent > 0 {
		return time.Duration(float64(took) / float64(spent) * float64(e.remaining.Load()))
	}
	return 0
}

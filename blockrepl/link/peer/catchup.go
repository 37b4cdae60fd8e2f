package peer

import (
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// CatchUpLimit limits a volume's catch-up traffic while clients write. The rate is catchUpBusy plus twice the
// clients' rate, because a peer that does not gain on them never catches up.
type CatchUpLimit struct {
	steady *rate.Limiter // shared by all peers that catch up

	mu   sync.Mutex
	more int64 // extra bytes earned by client writes; at most catchUpMore
}

// NewCatchUpLimit returns a limit for one volume.
func NewCatchUpLimit() CatchUpLimit {
	return CatchUpLimit{steady: rate.NewLimiter(catchUpBusy, 4*FrameBytes)}
}

// Wrote records that clients wrote n bytes.
func (l *CatchUpLimit) Wrote(n int64) {
	l.mu.Lock()
	l.more = min(l.more+2*n, catchUpMore)
	l.mu.Unlock()
}

// Delay reserves one frame and returns how long to wait before sending it.
func (l *CatchUpLimit) Delay(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.more >= FrameBytes {
		l.more -= FrameBytes
		return 0
	}
	return l.steady.ReserveN(now, FrameBytes).DelayFrom(now)
}

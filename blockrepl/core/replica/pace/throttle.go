package pace

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// CatchUp measures, span by span, whether clients write faster than a catching-up server can follow. The zero
// value describes a server that is not catching up.
type CatchUp struct {
	since time.Duration // start of the span; 0: not catching up
	from  record.Seq    // the server's durable number at that time
	lag   int64         // its backlog at that time, in bytes
	took  int64         // bytes of records that it acknowledged since
	least record.Seq    // its smallest backlog in this span, in records
	best  int64         // its best rate in any span, in bytes per second
	rate  int64         // the last result of allowed
}

const (
	// A span lasts catchUpSpan*peer_timeout and then until the next acknowledgement, since one frame may take
	// longer on a slow link. After catchUpMost*peer_timeout the server counts as stalled.
	catchUpSpan, catchUpMost = 4, 16
	// gainParts: a server whose backlog shrinks by 1/gainParts of its intake catches up unaided.
	gainParts = 8
	// endParts: a server whose backlog fell to 1/endParts of a span's intake has reached the end, and stores
	// records fast enough to be readmitted (probation.Parts).
	endParts = probation.Parts * catchUpSpan
	// bestParts: clients always get 1/bestParts of the server's best rate, even if network latency looks like
	// a backlog.
	bestParts = 4
	// refillIntervalLeast is the minimum interval between refills of the throttle. burstTimeMost bounds the burst that idle
	// clients can save up.
	refillIntervalLeast = 2 * time.Millisecond
	burstTimeMost       = 50 * time.Millisecond
	// changeWaitMost bounds how long the next change waits for its turn after a large one.
	changeWaitMost = 4 * time.Second
)

// Backlog is a server's position and backlog at one moment.
type Backlog struct {
	Now, Timeout  time.Duration
	Durable, Last record.Seq
	Lag           int64 // bytes
}

// Look returns the write rate, in bytes per second, at which the server can catch up, or 0 for no limit.
// catches is false if clients must not be throttled for it.
func (o *CatchUp) Look(h *Backlog, catches bool) int64 {
	if !catches || h.Now-o.since >= catchUpMost*h.Timeout {
		*o = CatchUp{}
	}
	if o.since == 0 && catches {
		*o = o.next(h)
	}
	return o.rate
}

// Takes notes that the server holds n more bytes of records.
func (o *CatchUp) Takes(h *Backlog, n int64) {
	if o.since == 0 {
		return
	}
	o.took += n
	o.least = min(o.least, h.Last-h.Durable)
	if h.Now-o.since >= catchUpSpan*h.Timeout {
		*o = o.next(h)
	}
}

// next begins another span.
func (o *CatchUp) next(h *Backlog) CatchUp {
	n := CatchUp{since: h.Now, from: h.Durable, lag: h.Lag, least: h.Last - h.Durable}
	if o.since != 0 {
		took := int64(float64(o.took) / (h.Now - o.since).Seconds())
		n.best = max(o.best, took)
		n.rate = o.allowed(took, h.Durable, h.Lag)
	}
	return n
}

// allowed returns the write rate for a server that stores took bytes per second.
func (o *CatchUp) allowed(took int64, durable record.Seq, lag int64) int64 {
	switch {
	case took == 0:
		return 0
	case o.least <= (durable-o.from)/endParts:
		return o.rate // it stored all there was, so its capacity is unknown
	case o.rate == 0 && o.lag-lag >= o.took/gainParts:
		return 0
	}
	return max(1, took*3/4, o.best/bestParts)
}

// Throttle is a token bucket for client changes. The zero value imposes no limit.
type Throttle struct {
	Rate int64           // bytes per second; 0: unlimited
	Slow record.ServerID // the server that is catching up

	left  int64         // bytes that may be numbered now; negative after a large change
	at    time.Duration // when left was last refilled
	begun bool          // between Begin and End; at other times new changes must queue
}

// Change sets a new rate.
func (t *Throttle) Change(rate int64, slow record.ServerID, now time.Duration) {
	if t.Rate == 0 {
		t.left = 0
		t.at = now
	}
	t.Rate = rate
	t.Slow = slow
}

// Open reports whether the next change may be numbered.
func (t *Throttle) Open() bool { return t.Rate == 0 || t.begun && t.left > 0 }

// Spend charges n bytes to the bucket.
func (t *Throttle) Spend(n int64) { t.left = max(t.left-n, -t.in(changeWaitMost)) }

// in returns how many bytes may be numbered in d.
func (t *Throttle) in(d time.Duration) int64 { return int64(float64(t.Rate) * d.Seconds()) }

// Begin refills the bucket and opens it to queued changes until End.
func (t *Throttle) Begin(now time.Duration) {
	if t.Rate > 0 && now-t.at >= refillIntervalLeast {
		t.left = min(t.left+t.in(now-t.at), 1+t.in(burstTimeMost))
		t.at = now
	}
	t.begun = true
}

// End returns when the next change may be numbered, or 0 if it need not wait.
func (t *Throttle) End() time.Duration {
	t.begun = false
	if t.Rate == 0 || t.left > 0 {
		return 0
	}
	return t.at + refillIntervalLeast + time.Duration(float64(-t.left)/float64(t.Rate)*float64(time.Second))
}

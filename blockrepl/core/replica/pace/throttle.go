package pace

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// CatchUp measures whether clients write faster than a catching-up server can follow. It measures in consecutive
// intervals, called spans. The zero value describes a server that is not catching up.
type CatchUp struct {
	since time.Duration // start of the span; 0: not catching up
	from  record.Seq    // the last record that the server had fsynced at the start of the span
	lag   int64         // the server's backlog at the start of the span, in bytes
	took  int64         // bytes of records that the server has acknowledged in this span
	least record.Seq    // the server's smallest backlog in this span, in records
	best  int64         // the server's best rate in any span, in bytes per second
	rate  int64         // the current limit for clients, in bytes per second; 0: none
}

const (
	// A span lasts catchUpSpan*peer_timeout and then until the next acknowledgement, since one frame may take
	// longer on a slow link. After catchUpMost*peer_timeout the server counts as stalled.
	catchUpSpan, catchUpMost = 4, 16
	// gainParts decides when no throttling is needed: a server catches up unaided if, in one span, its backlog shrinks
	// by at least 1/gainParts of the bytes that it stored.
	gainParts = 8
	// endParts decides when a server has caught up: its backlog has fallen to 1/endParts of the records that it stored
	// in one span. The server then stores records fast enough to be readmitted (see probation.Parts).
	endParts = probation.Parts * catchUpSpan
	// bestParts sets the lowest limit: clients may always write at 1/bestParts of the server's best rate, even if
	// network latency looks like a backlog.
	bestParts = 4
	// refillIntervalLeast is the minimum interval between refills of the throttle. burstTimeMost bounds the burst that idle
	// clients can save up.
	refillIntervalLeast = 2 * time.Millisecond
	burstTimeMost       = 50 * time.Millisecond
	// changeWaitMost bounds how long the throttle delays the next client write after a large one.
	changeWaitMost = 4 * time.Second
)

// Backlog is a server's position and backlog at one moment.
type Backlog struct {
	Now, Timeout  time.Duration
	Durable, Last record.Seq
	Lag           int64 // the size of the records that the server lacks, in bytes
}

// Look returns the rate of client writes, in bytes per second, at which the server can catch up, or 0 for no limit.
// catches is false if clients must not be throttled for this server.
func (o *CatchUp) Look(h *Backlog, catches bool) int64 {
	if !catches || h.Now-o.since >= catchUpMost*h.Timeout {
		*o = CatchUp{}
	}
	if o.since == 0 && catches {
		*o = o.next(h)
	}
	return o.rate
}

// Takes notes that the server has stored n more bytes of records, and begins a new span if the current one is over.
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

// next returns the state for a new span of measurement, with the rate limit that follows from the span that has ended.
func (o *CatchUp) next(h *Backlog) CatchUp {
	n := CatchUp{since: h.Now, from: h.Durable, lag: h.Lag, least: h.Last - h.Durable}
	if o.since != 0 {
		took := int64(float64(o.took) / (h.Now - o.since).Seconds())
		n.best = max(o.best, took)
		n.rate = o.allowed(took, h.Durable, h.Lag)
	}
	return n
}

// allowed returns the rate limit for clients, in bytes per second, given that the catching-up server stores took bytes
// per second. 0 means no limit.
func (o *CatchUp) allowed(took int64, durable record.Seq, lag int64) int64 {
	switch {
	case took == 0:
		return 0
	case o.least <= (durable-o.from)/endParts:
		return o.rate // keep the limit: the server stored all there was, so its capacity is unknown
	case o.rate == 0 && o.lag-lag >= o.took/gainParts:
		return 0
	}
	return max(1, took*3/4, o.best/bestParts)
}

// Throttle is a token bucket for client changes. The zero value imposes no limit.
type Throttle struct {
	Rate int64           // bytes per second; 0: unlimited
	Slow record.ServerID // the server that is catching up

	left  int64         // tokens: bytes that the master may accept now; negative after a large change
	at    time.Duration // when left was last refilled
	begun bool          // true between Begin and End; at other times new changes must queue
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

// Open reports whether the throttle lets the master number (accept) the next client change now.
func (t *Throttle) Open() bool { return t.Rate == 0 || t.begun && t.left > 0 }

// Spend charges n bytes to the bucket.
func (t *Throttle) Spend(n int64) { t.left = max(t.left-n, -t.in(changeWaitMost)) }

// in returns how many bytes the rate allows in the duration d.
func (t *Throttle) in(d time.Duration) int64 { return int64(float64(t.Rate) * d.Seconds()) }

// Begin refills the bucket and opens it to queued changes until End.
func (t *Throttle) Begin(now time.Duration) {
	if t.Rate > 0 && now-t.at >= refillIntervalLeast {
		t.left = min(t.left+t.in(now-t.at), 1+t.in(burstTimeMost))
		t.at = now
	}
	t.begun = true
}

// End ends the period that Begin opened. It returns the time at which the next change may be numbered, or 0 if the
// change need not wait.
func (t *Throttle) End() time.Duration {
	t.begun = false
	if t.Rate == 0 || t.left > 0 {
		return 0
	}
	return t.at + refillIntervalLeast + time.Duration(float64(-t.left)/float64(t.Rate)*float64(time.Second))
}

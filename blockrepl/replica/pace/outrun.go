package pace

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/probation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Outrun is the master's account of a server that catches up, over a span of time: whether clients write
// faster than its disk or link takes records. Its zero value is that of one which does not catch up.
type Outrun struct {
	since time.Duration // it began; 0: the server does not catch up
	from  record.Seq    // what the server held then
	lag   int64         // and lacked, in bytes
	took  int64         // bytes of records that it acknowledged since
	least record.Seq    // how many it has lacked at least since
	best  int64         // bytes a second that it took in its best span
	rate  int64         // as allowed gave it
}

const (
	// outrunSpan: a server is measured over so many times peer_timeout, and until its next
	// acknowledgement: on a slow link a frame of records may take longer. After outrunMost of
	// them without an end it counts as one that takes nothing.
	outrunSpan, outrunMost = 4, 16
	// gainParts: who gains on clients by this part of what it takes comes to the end by itself.
	gainParts = 8
	// endParts: who has lacked no more than this part of what it took in a span was at the end,
	// and holds a record soon enough to be taken back (probation.Parts).
	endParts = probation.Parts * outrunSpan
	// bestParts: clients may always write so much of what the server took in its best span, also
	// where a long way to it looks like a lag.
	bestParts = 4
	// turnLeast is the least time between two looks at what waits for its turn; turnMost bounds
	// what clients save up while they write less than they may.
	turnLeast = 2 * time.Millisecond
	turnMost  = 50 * time.Millisecond
	// turnWait bounds how long the next change waits for its turn after a large one.
	turnWait = 4 * time.Second
)

// Held is what a server holds at a moment, and lacks.
type Held struct {
	Now, Timeout  time.Duration
	Durable, Last record.Seq
	Lag           int64 // bytes
}

// Look gives how many bytes a second may be numbered so that the server comes to the end; 0: as many as
// clients write. Without catches nobody is to be slowed for it.
func (o *Outrun) Look(h *Held, catches bool) int64 {
	if !catches || h.Now-o.since >= outrunMost*h.Timeout {
		*o = Outrun{}
	}
	if o.since == 0 && catches {
		*o = o.next(h)
	}
	return o.rate
}

// Takes notes that the server holds n more bytes of records.
func (o *Outrun) Takes(h *Held, n int64) {
	if o.since == 0 {
		return
	}
	o.took += n
	o.least = min(o.least, h.Last-h.Durable)
	if h.Now-o.since >= outrunSpan*h.Timeout {
		*o = o.next(h)
	}
}

// next begins another span.
func (o *Outrun) next(h *Held) Outrun {
	n := Outrun{since: h.Now, from: h.Durable, lag: h.Lag, least: h.Last - h.Durable}
	if o.since != 0 {
		took := int64(float64(o.took) / (h.Now - o.since).Seconds())
		n.best = max(o.best, took)
		n.rate = o.allowed(took, h.Durable, h.Lag)
	}
	return n
}

// allowed gives the rate for a server that takes so many bytes a second.
func (o *Outrun) allowed(took int64, durable record.Seq, lag int64) int64 {
	switch {
	case took == 0:
		return 0
	case o.least <= (durable-o.from)/endParts:
		return o.rate // it took what there was, which says nothing of what it can
	case o.rate == 0 && o.lag-lag >= o.took/gainParts:
		return 0
	}
	return max(1, took*3/4, o.best/bestParts)
}

// Turns lets clients' changes wait for their turn. Its zero value lets them all go.
type Turns struct {
	Rate int64           // bytes a second; 0: nobody waits
	Slow record.ServerID // for whom

	left  int64         // bytes that may be numbered now; a large change leaves less than none
	at    time.Duration // left was counted then
	begun bool          // what waits is being looked at: others come behind it
}

// Change lets clients write at another rate from now on.
func (t *Turns) Change(rate int64, slow record.ServerID, now time.Duration) {
	if t.Rate == 0 {
		t.left, t.at = 0, now
	}
	t.Rate, t.Slow = rate, slow
}

// Open reports whether the next change may go.
func (t *Turns) Open() bool { return t.Rate == 0 || t.begun && t.left > 0 }

// Spend takes n bytes from what may go.
func (t *Turns) Spend(n int64) { t.left = max(t.left-n, -t.in(turnWait)) }

// in is how many bytes may be numbered in d.
func (t *Turns) in(d time.Duration) int64 { return int64(float64(t.Rate) * d.Seconds()) }

// Begin has what waits go until End, as far as it may.
func (t *Turns) Begin(now time.Duration) {
	if t.Rate > 0 && now-t.at >= turnLeast {
		t.left, t.at = min(t.left+t.in(now-t.at), 1+t.in(turnMost)), now
	}
	t.begun = true
}

// End gives when the next change has its turn, if one waits; 0: it has.
func (t *Turns) End() time.Duration {
	t.begun = false
	if t.Rate == 0 || t.left > 0 {
		return 0
	}
	return t.at + turnLeast + time.Duration(float64(-t.left)/float64(t.Rate)*float64(time.Second))
}

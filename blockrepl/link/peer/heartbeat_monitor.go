package peer

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
)

// heartbeatMonitor decides from a link's traffic whether the peer is silent, or the link dead. It adds up the periods of its
// beats instead of reading a clock. So reads and writes need none, and a pause of this process does not count against
// the peer.
type heartbeatMonitor struct {
	heard   atomic.Bool   // bytes have arrived since the last beat
	reading atomic.Bool   // the reader waits for bytes; otherwise a slow volume holds it up
	writes  atomic.Uint64 // incremented before and after each write, so it is odd during one
	every   atomic.Int64  // the period of the peer's heartbeats, as a time.Duration; 0: it has sent none

	// Owned by the caller of beat.
	seen  uint64        // writes at the last beat
	empty time.Duration // since bytes last arrived
	quiet time.Duration // the part of it in which the reader waited for them
	still time.Duration // since writes last changed
}

// beat is called at the end of each period. It returns the reason to close the link, if any, and the length of a
// silence that has just ended.
func (p *heartbeatMonitor) beat(period, timeout time.Duration) (dead string, gap time.Duration) {
	p.empty += period
	if p.reading.Load() {
		p.quiet += period
	}
	if p.heard.Swap(false) {
		gap = max(0, p.quiet-period)
		p.empty = 0
		p.quiet = 0
	}
	p.still += period
	if n := p.writes.Load(); n != p.seen {
		p.seen = n
		p.still = 0
	}
	switch {
	case p.empty >= deadAfter*timeout:
		return "nothing was heard for too long from the other server", gap
	case p.seen%2 == 1 && p.still >= writeTimeout:
		return fmt.Sprintf("a write to the peer has hung for %v", writeTimeout), gap
	}
	return "", gap
}

// patience is the silence that a peer has earned by the gaps of its links. It has no clock.
type patience struct {
	earned time.Duration
	until  time.Duration // when that is forgotten
	alarms int           // false ones, each within alarmsForgotten of the one before
	alarm  time.Duration // the time of the last
}

// limit returns after how long the peer counts as silent, given the period of its heartbeats.
func (p *patience) limit(now, every, least time.Duration) time.Duration {
	if now < p.until {
		least = max(least, p.earned)
	}
	return max(least, silentBeats*every)
}

// learn notes a gap that has ended, and whether it had been reported. One of timeout or longer was a real failure,
// and changes nothing.
func (p *patience) learn(now, gap, every, timeout time.Duration, reported bool) {
	earned := min(2*gap+every, timeout)
	if gap >= timeout || earned <= silentBeats*every {
		return
	}
	if now >= p.until {
		p.earned = 0
	}
	hold := gapKept
	if reported {
		if now-p.alarm > alarmsForgotten {
			p.alarms = 0
		}
		p.alarms++
		p.alarm = now
		hold = backoff.Between(alarmKept, alarmsForgotten).After(p.alarms)
	}
	if earned >= p.earned { // smaller gaps must not keep a large one alive
		p.earned = earned
		p.until = max(p.until, now+hold)
	}
}

package peer

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
)

// heartbeatMonitor decides from a link's traffic whether the peer is silent, or the link dead. It measures time by
// adding up the periods passed to beat, not by reading a clock. So reads and writes need no clock, and a pause of this
// process does not count against the peer.
type heartbeatMonitor struct {
	heard   atomic.Bool   // bytes have arrived since the last call of beat
	reading atomic.Bool   // the link's reader waits for bytes; if false, a slow local volume holds the reader up
	writes  atomic.Uint64 // incremented before and after each write, so it is odd during one
	beaten  atomic.Bool   // a heartbeat has arrived since the last call of beat
	jammed  atomic.Bool   // a server of the previous release has said that our heartbeats are late
	every   atomic.Int64  // the period of the peer's heartbeats, as a time.Duration; 0: it has sent none
	delay   atomic.Int64  // of the newest heartbeat, as a time.Duration, until the link's watcher takes it; see beatSchedule

	// Owned by the caller of beat.
	seen     uint64        // the value of writes at the last call of beat
	empty    time.Duration // the time since bytes last arrived
	quiet    time.Duration // the part of that time in which the reader was waiting for bytes
	beatless time.Duration // the time since a heartbeat last arrived
	still    time.Duration // the time since a write last began or ended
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
	p.beatless += period
	if p.beaten.Swap(false) {
		p.beatless = 0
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

// isLate is called after beat. It reports whether bytes arrive although the peer's heartbeat, whose period is every, is
// overdue.
func (p *heartbeatMonitor) isLate(every time.Duration) bool {
	return p.jammed.Swap(false) || p.empty == 0 && every > 0 && p.beatless >= 2*every
}

// isStuck is called after beat. It reports whether one write has lasted for the whole period.
func (p *heartbeatMonitor) isStuck() bool { return p.seen%2 == 1 && p.still > 0 }

// beatSchedule measures how long the peer's heartbeats wait in the network. A queue there that fills while data flows leaves
// no gap, but the next burst may fill it at once, and a quiet link then falls silent for as long.
type beatSchedule struct {
	due   time.Duration // when the next heartbeat would arrive without a queue; 0: none has arrived yet
	delay time.Duration // of the last one
}

// note returns the delay of a heartbeat that has arrived now, and that promises the next one after every. A heartbeat that is
// later than the last one by silence or more follows an outage, and shows no queue.
func (s *beatSchedule) note(now, every, silence time.Duration) time.Duration {
	if delay := max(0, now-s.due); s.due != 0 && delay-s.delay < silence {
		s.delay = delay
	}
	s.due = now + every - s.delay + s.delay/delayFades
	return s.delay
}

// silenceTimeout lengthens the silence timeout of a peer whose links have recently had gaps or delays in their traffic.
// The caller passes the time in.
type silenceTimeout struct {
	earned time.Duration
	until  time.Duration // when the lengthened timeout expires
	alarms int           // how often the peer was wrongly reported silent, each time within alarmsForgotten of the one before
	alarm  time.Duration // when the peer was last wrongly reported silent
}

// limit returns after how long the peer counts as silent, given the period of its heartbeats.
func (p *silenceTimeout) limit(now, every, least time.Duration) time.Duration {
	if now < p.until {
		least = max(least, p.earned)
	}
	return max(least, silentBeats*every)
}

// learn lengthens the peer's silence timeout for a while, after a gap in its traffic has ended. reported says that the
// gap was reported as silence, which makes the change last longer. A gap of timeout or more was a real failure, and
// changes nothing.
func (p *silenceTimeout) learn(now, gap, every, timeout time.Duration, reported bool) {
	// While a queue in the network fills, each gap is several times as long as the one before.
	earned := min(4*gap, timeout)
	if reported {
		earned = min(2*gap+every, timeout)
	}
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
	if earned >= p.earned { // smaller gaps must not prolong the timeout that a large gap has caused
		p.earned = earned
		p.until = max(p.until, now+hold)
	}
}

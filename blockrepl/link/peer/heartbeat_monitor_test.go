package peer

import (
	"slices"
	"testing"
	"time"
)

func TestPatienceFollowsTheGapsOfALink(t *testing.T) {
	const every, least, timeout = 125 * time.Millisecond, 500 * time.Millisecond, 2 * time.Second
	type gap struct {
		at, length time.Duration
		reported   bool
	}
	for name, c := range map[string]struct {
		gaps     []gap
		at, want time.Duration
	}{
		"one late heartbeat":         {[]gap{{0, every, false}}, time.Second, least},
		"a near miss":                {[]gap{{0, 3 * every, false}}, time.Second, 12 * every},
		"a near miss, long ago":      {[]gap{{0, 3 * every, false}}, gapKept, least},
		"a false alarm":              {[]gap{{0, 5 * every, true}}, alarmKept - 1, 11 * every},
		"a false alarm, long ago":    {[]gap{{0, 5 * every, true}}, alarmKept, least},
		"a second one is kept twice": {[]gap{{0, least, true}, {time.Hour, least, true}}, time.Hour + 2*alarmKept - 1, 9 * every},
		"small gaps renew no large":  {[]gap{{0, 3 * every, false}, {gapKept - 1, 2 * every, false}}, gapKept, least},
		"never beyond the timeout":   {[]gap{{0, 12 * every, true}}, time.Second, timeout},
		"a real failure":             {[]gap{{0, timeout, true}}, time.Second, least},
	} {
		var p silenceTimeout
		for _, g := range c.gaps {
			p.learn(g.at, g.length, every, timeout, g.reported)
		}
		if got := p.limit(c.at, every, least); got != c.want {
			t.Errorf("%s: the limit is %v, want %v", name, got, c.want)
		}
	}
}

func TestLateHeartbeatsShowAQueueButNoOutage(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		intervals   []time.Duration
		least, most time.Duration
	}{
		"on time":             {[]time.Duration{125 * ms, 125 * ms}, 0, 0},
		"a queue fills":       {[]time.Duration{250 * ms, 250 * ms, 250 * ms, 250 * ms}, 450 * ms, 500 * ms},
		"and drains":          {[]time.Duration{250 * ms, 250 * ms, 0, 0}, 0, 0},
		"an outage":           {[]time.Duration{time.Second, 125 * ms}, 0, 0},
		"one skipped, and on": {append([]time.Duration{250 * ms}, slices.Repeat([]time.Duration{125 * ms}, 500)...), 0, ms},
	} {
		var s beatSchedule
		now := time.Hour
		delay := s.note(now, 125*ms, 500*ms)
		for _, interval := range c.intervals {
			now += interval
			delay = s.note(now, 125*ms, 500*ms)
		}
		if delay < c.least || delay > c.most {
			t.Errorf("%s: got a delay of %v, want %v to %v", name, delay, c.least, c.most)
		}
	}
}

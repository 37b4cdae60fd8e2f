package peer

import (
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

package client

import (
	"errors"
	"strings"
	"testing"
	"time"
)

var errAway = errors.New("connection refused")

func threeServers() failover { return newFailover([]Addr{"a:1", "b:1", "c:1"}, 0, time.Second) }

func TestEveryServerIsTriedBeforeAPause(t *testing.T) {
	c := threeServers()
	want := pauseFirst
	for round := range 10 {
		for i, server := range c.servers {
			if c.server() != server {
				t.Fatalf("round %d: asked is %s, want %s", round, c.server(), server)
			}
			pause, err := c.lost(time.Time{}, errAway, 1)
			if err != nil || i < 2 && pause != 0 || i == 2 && pause != want {
				t.Fatalf("round %d, %s: pause %v, %v; want %v after the last", round, server, pause, err, want)
			}
		}
		want = min(2*want, pauseMost)
	}
	c.attached()
	c.answered()
	if pause, _ := c.lost(time.Time{}, errAway, 1); pause != 0 || c.server() != "b:1" {
		t.Errorf("after a server has served the next one, %s, is asked in %v", c.server(), pause)
	}
}

func TestJitterHalvesAPauseAtMost(t *testing.T) {
	c := newFailover([]Addr{"a:1"}, 0, time.Second)
	if pause, _ := c.lost(time.Time{}, errAway, 0); pause != pauseFirst/2 {
		t.Errorf("the shortest pause is %v", pause)
	}
}

// A slow network must not cause endless reconnects.
func TestTimeoutGrowsWhileNoServerAdmitsTheDisk(t *testing.T) {
	c := threeServers()
	for _, want := range []time.Duration{1, 2, 4, 8, 8} {
		if c.patience() != want*time.Second {
			t.Errorf("patience is %v, want %ds", c.patience(), want)
		}
		c.lost(time.Time{}, errSilent, 1)
	}
	c.attached()
	if c.lost(time.Time{}, errSilent, 1); c.patience() != time.Second { // about a request, which has a patience of its own
		t.Errorf("after a server has let it in it is %v", c.patience())
	}
}

func TestPersistentRefusalsAreFinal(t *testing.T) {
	noVolume, noClient := refusedError{ErrNoVolume, false}, refusedError{errors.New("too many clients"), true}
	for _, tt := range []struct {
		name string
		open bool
		why  [3]error
		want error         // nil: it continues
		in   time.Duration // so long after the first round
	}{
		{"one knows the holder", false, [3]error{errAway, ErrHeld, errAway}, ErrHeld, refusedOpening},
		{"held, and writes wait", true, [3]error{ErrHeld, ErrHeld, ErrHeld}, ErrHeld, refusedOpen},
		{"one may have the volume", false, [3]error{noVolume, errAway, noVolume}, nil, 0},
		{"no volume", false, [3]error{noVolume, noVolume, noVolume}, ErrNoVolume, refusedOpening},
		{"removed", true, [3]error{noVolume, noVolume, noVolume}, ErrNoVolume, refusedOpen},
		{"no space for clients", false, [3]error{noClient, noClient, noClient}, noClient, refusedOpening},
		{"no space while writes wait", true, [3]error{noClient, noClient, noClient}, nil, 0},
		{"all away", false, [3]error{errAway, errAway, errAway}, nil, 0},
	} {
		c := threeServers()
		if tt.open {
			c.attached()
		}
		var final error
		now := time.Now()
		first := now
		for ; final == nil && now.Sub(first) < time.Minute; now = now.Add(time.Second) {
			for _, why := range tt.why {
				if _, err := c.lost(now, why, 1); err != nil {
					final = err
				}
			}
		}
		switch took := now.Add(-time.Second).Sub(first); {
		case tt.want == nil && final != nil:
			t.Errorf("%s: ends with %v", tt.name, final)
		case tt.want != nil && (!errors.Is(final, tt.want) || took != tt.in):
			t.Errorf("%s: ends with %v after %v, want %v after %v", tt.name, final, took, tt.want, tt.in)
		}
	}
}

// To take the volume back would begin a fight that never ends.
func TestReplacedDiskEndsAtOnce(t *testing.T) {
	c := threeServers()
	c.attached()
	if _, err := c.lost(time.Time{}, ErrReplaced, 1); !errors.Is(err, ErrReplaced) || !strings.HasPrefix(err.Error(), "a:1: ") {
		t.Errorf("got %v", err)
	}
}

package pacer

import (
	"testing"
	"time"
)

const (
	ms    = time.Millisecond
	small = 4<<10 + requestCost
	large = 1<<20 + requestCost
)

var steady = Neighbours{Writes: 2000}

// fill starts requests until one must wait, or limit have started.
func (t *timeSlices) fill(now time.Duration, cost int64, n Neighbours, limit int) (started []ticket, again time.Duration) {
	for len(started) < limit {
		if again = t.admit(now, cost, n); again != 0 {
			break
		}
		started = append(started, t.start(cost))
	}
	return started, again
}

func (t *timeSlices) finish(now time.Duration, n Neighbours, started []ticket) {
	for _, k := range started {
		t.done(now, k, n)
	}
}

func TestTimeSliceAdmitsOneWindow(t *testing.T) {
	for name, c := range map[string]struct {
		cost int64
		n    Neighbours
		want int
	}{
		"alone":                  {large, Neighbours{}, 100},
		"beside busy volumes":    {large, Neighbours{Busy: 3}, 100},
		"small writes":           {small, steady, 64},
		"large writes":           {large, steady, 1},
		"larger than any window": {2 * windowMax, steady, 1},
	} {
		if started, _ := new(timeSlices).fill(ms, c.cost, c.n, 100); len(started) != c.want {
			t.Errorf("%s: %d requests start, want %d", name, len(started), c.want)
		}
	}
}

func TestQuietVolumeNeverWaits(t *testing.T) {
	var g timeSlices
	for now := ms; now < time.Second; now += ms {
		started, again := g.fill(now, small, Neighbours{Writes: 2000, Busy: 2, busyAt: now}, 16)
		if again != 0 {
			t.Fatalf("at %v a request waits until %v", now, again)
		}
		g.finish(now+ms, steady, started)
	}
}

func TestPauseFollowsATimeSlice(t *testing.T) {
	for name, c := range map[string]struct {
		took time.Duration
		n    Neighbours
		want time.Duration
	}{
		"one busy volume gets half of the time": {4 * ms, steady, 4 * ms},
		"three share that half":                 {4 * ms, Neighbours{Writes: 2000, Busy: 2}, 20 * ms},
		"rare writes cost little":               {4 * ms, Neighbours{Writes: 10}, 320 * time.Microsecond},
		"a rest is bounded":                     {4 * ms, Neighbours{Writes: 2000, Busy: 500}, pauseMax},
		"no rest follows a failover":            {3 * time.Second, steady, 0},
		"another load's turn goes first":        {4 * ms, Neighbours{Writes: 2000, busyAt: time.Second + 6*ms}, 6 * ms},
		"but not for long":                      {4 * ms, Neighbours{Writes: 2000, busyAt: time.Hour}, 8 * ms},
	} {
		var g timeSlices
		started, _ := g.fill(time.Second, large, c.n, 1)
		end := time.Second + c.took
		g.finish(end, c.n, started)
		if got := max(0, g.admit(end, large, c.n)-end); got.Round(time.Microsecond) != c.want {
			t.Errorf("%s: the rest is %v, want %v", name, got, c.want)
		}
	}
}

func TestHungRequestDelaysOthersOnlyOnce(t *testing.T) {
	var g timeSlices
	hung, again := g.fill(ms, large, steady, 9)
	if again != ms+stalledAfter {
		t.Fatalf("the next request waits until %v", again)
	}
	flood, _ := g.fill(again, large, steady, 9)
	if len(flood) != 9 {
		t.Fatalf("%d of 9 requests pass a stalled turn", len(flood))
	}
	g.finish(2*time.Second, steady, flood)
	started, _ := g.fill(2*time.Second, large, steady, 9)
	g.finish(2*time.Second+4*ms, steady, started)
	if len(started) != 1 || g.admit(2*time.Second+8*ms, large, steady) != 0 {
		t.Errorf("turns do not resume: %d started, %+v", len(started), g)
	}
	if g.finish(time.Minute, steady, hung); g.inFlight != 0 {
		t.Errorf("%d are in flight after all have ended", g.inFlight)
	}
}

func TestWindowGrowsOnlyWhileThatIsFree(t *testing.T) {
	for name, c := range map[string]struct {
		latency, perMiB time.Duration
		want            int64
	}{
		"slow processors": {ms, 3 * ms, 1 << 20},
		"fast servers":    {ms / 10, ms / 2, 4 << 20},
		"a distant peer":  {40 * ms, ms, 16 << 20},
		"a slow disk":     {2 * ms, 20 * ms, 2 << 20}, // it keeps trying one step
	} {
		var w window
		var largest int64
		for range 3 * relearnAfter {
			largest = max(largest, w.size())
			w.learn(w.size(), c.latency+c.perMiB*time.Duration(w.size()>>20), timeSliceGoal)
		}
		if largest != c.want {
			t.Errorf("%s: the window reaches %d, want %d", name, largest, c.want)
		}
	}
}

func TestOnlyVolumesThatStayLightCountAsQuiet(t *testing.T) {
	var c crowd
	var a, b load
	for range 100 {
		c.recordWrite(ms, &a, small)
	}
	if own, other := c.beside(ms, &a), c.beside(ms, &b); own.Writes != 0 || other.Writes < 100 || other.Busy != 0 {
		t.Errorf("a quiet volume sees %+v, and its neighbour %+v", own, other)
	}
	if paused, gone := c.beside(ms+quietIdleAfter, &b), c.beside(2*period, &b); paused.Writes != 1 || gone.Writes != 0 {
		t.Errorf("after it stops or stalls, its neighbour sees %+v and then %+v", paused, gone)
	}
	c.recordWrite(2*ms, &a, quietMax+1)
	c.recordWrite(3*ms, &a, small) // the start of its next turn
	if n := c.beside(3*ms, &b); n.Writes != 0 || n.Busy != 1 {
		t.Errorf("the neighbour of a busy volume sees %+v", n)
	}
	if n := c.beside(2*ms+busyFor, &b); n.Busy != 0 {
		t.Errorf("the neighbour of a stalled volume sees %+v", n)
	}
}

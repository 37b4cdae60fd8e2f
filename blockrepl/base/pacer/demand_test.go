package pacer

import (
	"sync/atomic"
	"testing"
	"time"
)

// slowServer needs as long for the smallest window as a light client needs for nearly two requests.
var slowServer = hardware{2, ms / 2, 18 * ms, 0}

func TestSlowCopierPausesOnlyForWhatClientsLose(t *testing.T) {
	steadyRate := 1 / slowServer.write.Seconds()
	for name, c := range map[string]struct {
		client      func(*lab) *atomic.Int64
		clientRate  float64
		copierKeeps float64
	}{
		"100 writes a second": {func(l *lab) *atomic.Int64 { return l.writer(10*ms, 4096) }, 95, .72},
		"100 reads a second":  {func(l *lab) *atomic.Int64 { return l.client(10*ms, 4096, l.Read) }, 95, .72},
		"a writer that thinks for 10 ms after each write": {func(l *lab) *atomic.Int64 {
			v := l.NewVolume(nil)
			return l.client(0, 4096, func() {
				time.Sleep(10 * ms)
				logged(v, 4096, 1)
			})
		}, 40, .5},
		"a steady writer": {func(l *lab) *atomic.Int64 { return l.writer(0, 4096) }, .39 * steadyRate, .35},
		"a steady writer that joins a light one": {func(l *lab) *atomic.Int64 {
			l.writer(10*ms, 4096)
			v := l.NewVolume(nil)
			from := time.Now().Add(3 * time.Second / 2)
			return l.client(0, 4096, func() {
				time.Sleep(time.Until(from))
				logged(v, 4096, 1)
			})
		}, .39 * steadyRate, .35},
	} {
		got := slowServer.measure(t, func(l *lab) []*atomic.Int64 { return []*atomic.Int64{c.client(l), l.copier(Restore)} })
		copier := got[1] / slowServer.speed()
		t.Logf("%s: the client makes %.0f requests a second, and the copier keeps %.2f", name, got[0], copier)
		if got[0] < c.clientRate || copier < c.copierKeeps {
			t.Errorf("%s: want at least %.0f and %.2f", name, c.clientRate, c.copierKeeps)
		}
	}
}

func TestDemandCountsOnlyWhereItIsKnown(t *testing.T) {
	for name, c := range map[string]struct {
		n    Neighbours
		want float64
	}{
		"the client loses nothing":        {Neighbours{Writes: 125, batches: 125, demand: 125, knowsDemand: true}, .125},
		"the client loses half":           {Neighbours{Writes: 125, batches: 125, demand: 250, knowsDemand: true}, 1},
		"there was no pause yet":          {Neighbours{Writes: 125, batches: 125}, 1},
		"another copier fills the pauses": {Neighbours{Writes: 125, batches: 125, demand: 125, knowsDemand: true, Busy: 1}, 1},
		"only a peer sees the writes":     {Neighbours{Writes: 125, knowsDemand: true}, 1},
		"many clients that lose nothing":  {Neighbours{Writes: 1000, batches: 1000, demand: 1000, knowsDemand: true}, 1},
	} {
		if got := clientsNeed(20*ms, c.n); got != c.want {
			t.Errorf("%s: the clients need %v, want %v", name, got, c.want)
		}
	}
}

func TestDemandIgnoresCatchingUpAndIsForgotten(t *testing.T) {
	const end = 100*ms + pauseMin
	var d demand
	d.step(0, 0, 1)
	d.step(100*ms, 10, -1)
	if again := d.wait(100*ms, 10, end); again != end-pauseTail {
		t.Fatalf("the copier asks again at %v", again)
	}
	d.wait(end-pauseTail, 50, end) // the client has caught up with 40 requests
	d.step(end, 51, 1)
	if rate, known := d.perSecond(); rate != 1/pauseTail.Seconds() || !known {
		t.Errorf("one request in the tail gives a demand of %v a second; known: %v", rate, known)
	}
	d.step(end+10*ms, 52, -1)
	d.step(time.Minute, 52, 1)
	if _, known := d.perSecond(); known {
		t.Error("a minute later, the copier still relies on that pause")
	}
}

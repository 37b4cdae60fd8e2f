package pacer

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// hardware is a server whose work passes some stages, each of which serves one request at a time.
type hardware struct {
	stages  int
	write   time.Duration // of a small write, in all stages together
	perMiB  time.Duration // in each stage
	latency time.Duration // in which nothing is occupied
}

var machines = map[string]hardware{
	"slow processors": {1, 250 * time.Microsecond, 7 * ms, 0},
	"three stages":    {3, 300 * time.Microsecond, 2 * ms, 0},
	"a fast disk":     {1, ms / 2, ms / 2, 0},
	"a slow fsync":    {2, ms, 3 * ms, 0},
	"a round trip":    {2, 300 * time.Microsecond, 3 * ms / 2, ms},
}

// lab runs loads on hardware, in a bubble.
type lab struct {
	hardware
	*Server
	queues []chan struct{}
	ctx    context.Context
	all    sync.WaitGroup
}

// measure starts the loads, and returns the rate of each counter per second once they have settled.
func (h hardware) measure(t *testing.T, start func(*lab) []*atomic.Int64) (rates []float64) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		l := &lab{hardware: h, Server: newServer(), ctx: ctx}
		for range h.stages {
			l.queues = append(l.queues, make(chan struct{}, 1))
		}
		counters := start(l)
		time.Sleep(2 * time.Second)
		for _, c := range counters {
			c.Store(0)
		}
		time.Sleep(4 * time.Second)
		for _, c := range counters {
			rates = append(rates, float64(c.Load())/4)
		}
		stop()
		l.all.Wait()
	})
	return rates
}

func (l *lab) pass(each time.Duration) {
	for _, q := range l.queues {
		q <- struct{}{}
		time.Sleep(each)
		<-q
	}
	time.Sleep(l.latency)
}

func (l *lab) passBytes(n int64) { l.pass(l.perMiB * time.Duration(n) >> 20) }

// copier copies as a resync does, and counts the bytes.
func (l *lab) copier(rank Rank) *atomic.Int64 {
	g, slots, count := l.NewGate(rank), make(chan struct{}, 6), new(atomic.Int64)
	l.all.Go(func() {
		for l.ctx.Err() == nil {
			slots <- struct{}{}
			n := g.Piece(4 << 20)
			end, err := g.Step(l.ctx, n)
			if err != nil {
				return
			}
			l.all.Go(func() {
				l.passBytes(n)
				end()
				count.Add(n)
				<-slots
			})
		}
	})
	return count
}

// client sends one request after the other, on average at most one in every. note tells the pacer.
func (l *lab) client(every time.Duration, n int64, note func()) *atomic.Int64 {
	count := new(atomic.Int64)
	l.all.Go(func() {
		for next := time.Now(); l.ctx.Err() == nil; next = next.Add(every) {
			time.Sleep(time.Until(next))
			note()
			l.pass(l.write/time.Duration(l.stages) + l.perMiB*time.Duration(n)>>20)
			count.Add(1)
		}
	})
	return count
}

func (l *lab) writer(every time.Duration, n int64) *atomic.Int64 {
	v := l.NewVolume(nil)
	return l.client(every, n, func() { logged(v, n, 1) })
}

// speed is the hardware's rate in bytes per second.
func (h hardware) speed() float64 { return (1 << 20) / h.perMiB.Seconds() }

func TestCopierTakesWhatClientsLeave(t *testing.T) {
	for name, c := range map[string]struct {
		client                   func(*lab) *atomic.Int64
		clientKeeps, copierKeeps float64
	}{
		"no client":           {func(*lab) *atomic.Int64 { return new(atomic.Int64) }, 0, .97},
		"100 writes a second": {func(l *lab) *atomic.Int64 { return l.writer(10*ms, 4096) }, .99, .8},
		"a steady writer":     {func(l *lab) *atomic.Int64 { return l.writer(0, 4096) }, .5, .35},
		"a steady reader":     {func(l *lab) *atomic.Int64 { return l.client(0, 4096, l.Read) }, .5, .3},
		"large writes":        {func(l *lab) *atomic.Int64 { return l.writer(0, 1<<20) }, .4, .3},
	} {
		for machine, h := range machines {
			alone := h.measure(t, func(l *lab) []*atomic.Int64 { return []*atomic.Int64{c.client(l)} })[0]
			got := h.measure(t, func(l *lab) []*atomic.Int64 { return []*atomic.Int64{c.client(l), l.copier(Heal)} })
			client, copier := got[0]/max(1, alone), got[1]/h.speed()
			t.Logf("%s, %s: the client keeps %.2f, the copier %.2f", name, machine, client, copier)
			if client < c.clientKeeps || copier < c.copierKeeps {
				t.Errorf("%s, %s: want at least %.2f and %.2f", name, machine, c.clientKeeps, c.copierKeeps)
			}
		}
	}
}

func TestLowerRankGetsOnlyItsShare(t *testing.T) {
	h := machines["three stages"]
	for low := Scrub; low < LastCopy; low++ {
		got := h.measure(t, func(l *lab) []*atomic.Int64 { return []*atomic.Int64{l.copier(low + 1), l.copier(low)} })
		first, second := got[0]/h.speed(), got[1]/h.speed()
		t.Logf("rank %d gets %.3f, and rank %d %.3f", low+1, first, low, second)
		if first < .85 || second < .015 {
			t.Fail()
		}
	}
}

func TestManyCopiersLeaveAWriterHalf(t *testing.T) {
	for machine, h := range machines {
		alone := h.measure(t, func(l *lab) []*atomic.Int64 { return []*atomic.Int64{l.writer(0, 4096)} })[0]
		got := h.measure(t, func(l *lab) []*atomic.Int64 {
			return []*atomic.Int64{l.writer(0, 4096), l.copier(Heal), l.copier(Heal), l.copier(Heal), l.copier(Heal), l.copier(Scrub)}
		})
		writer, heals, scrub := got[0]/alone, (got[1]+got[2]+got[3]+got[4])/h.speed(), got[5]/h.speed()
		t.Logf("%s: the writer keeps %.2f, four heals get %.2f, a scrub %.3f", machine, writer, heals, scrub)
		if writer < .5 || heals < .2 || scrub < .015 {
			t.Fail()
		}
	}
}

func TestDistanceDoesNotShrinkACopy(t *testing.T) {
	h := hardware{1, ms / 10, 2 * ms, 40 * ms}
	got := h.measure(t, func(l *lab) []*atomic.Int64 { return []*atomic.Int64{l.writer(100*ms, 4096), l.copier(Heal)} })
	if got[1] < .3*h.speed() {
		t.Errorf("the copier keeps %.2f", got[1]/h.speed())
	}
}

func TestRestoreIsNotAClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, r := newServer(), new(record.Record)
		r.Kind, r.Length, r.Seq = record.KindWrite, 4096, 1
		s.NewVolume(nil).Logged([]*record.Record{r}, 0, true)
		if heal, drain := s.NewGate(Heal).Portion(1<<30), s.NewGate(Drain).Portion(1<<30); heal != 1<<30 || drain == 1<<30 {
			t.Errorf("beside a restore, a heal takes steps of %d bytes, and a drain of %d", heal, drain)
		}
	})
}

func TestCatchUpYieldsButOutpacesItsOwnClients(t *testing.T) {
	h, peer := machines["slow processors"], record.ServerID{'b'}
	catchUp := func(l *lab, c *CatchUp) *atomic.Int64 {
		count := new(atomic.Int64)
		l.all.Go(func() {
			for seq := record.Seq(1); l.ctx.Err() == nil; {
				if d := c.Delay(peer, Heal, seq, 1<<20); d > 0 {
					time.Sleep(d)
					continue
				}
				sent := seq
				seq++
				l.all.Go(func() {
					l.passBytes(1 << 20)
					c.Acknowledged(peer, sent)
					count.Add(1 << 20)
				})
			}
		})
		return count
	}
	got := h.measure(t, func(l *lab) []*atomic.Int64 {
		writer := l.writer(0, 4096)
		synctest.Wait()
		return []*atomic.Int64{writer, catchUp(l, l.NewVolume(nil).NewCatchUp())}
	})
	if writer, copier := got[0]*h.write.Seconds(), got[1]/h.speed(); writer < .4 || copier < .4 {
		t.Errorf("the writer keeps %.2f, the catch-up %.2f", writer, copier)
	}
	synctest.Test(t, func(t *testing.T) {
		v := newServer().NewVolume(nil)
		logged(v, 4096, 1)
		c, sent := v.NewCatchUp(), record.Seq(0)
		c.Wrote(2 << 20)
		for c.Delay(peer, Heal, sent+1, 1<<20) == 0 {
			sent++
		}
		if sent != 5 {
			t.Errorf("clients wrote 2 frames; %d went out at once, want twice as many and a window", sent)
		}
	})
}

func TestLightClientCostsNoPauseAndNoWindow(t *testing.T) {
	var d duty
	var now time.Duration
	for range 100 { // each step is a whole window, at 1 ms for a MiB
		n := Neighbours{Writes: 100}
		cost := d.limit(n)
		if again := d.admit(now, cost, n); again != 0 {
			t.Fatalf("a rest of %v", again-now)
		}
		k := d.start(now, cost, n)
		now += ms * time.Duration(cost>>20)
		d.done(now, k, n)
	}
	if got := d.window.size(); got != 4<<20 {
		t.Errorf("the window has %d MiB, want 4: the most that ends within half of the client's pause", got>>20)
	}
}

func TestWindowGrowsWithDistanceButNotWithLargeSlowSteps(t *testing.T) {
	for name, c := range map[string]struct {
		cost  int64
		took  time.Duration
		grows bool
	}{
		"the pieces of a distant import": {windowMin + requestCost, 40 * ms, true},
		"the chunks of a slow base":      {4 * windowMin, 16 * ms, false},
		"the chunks of a fast base":      {4 * windowMin, ms, true},
	} {
		d, n := new(duty), Neighbours{Writes: 100}
		d.done(c.took, d.start(0, c.cost, n), n)
		if grew := d.window.size() > windowMin; grew != c.grows {
			t.Errorf("%s: the window has %d bytes", name, d.window.size())
		}
	}
}

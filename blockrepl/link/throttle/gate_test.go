package throttle

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/bucket"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	kib = 1 << 10
	mib = 1 << 20
)

// lab is the gates of servers a, b and c, in a bubble.
type lab struct {
	t       *testing.T
	ctx     context.Context
	gates   map[string]*Gate
	clients sync.WaitGroup

	delay           atomic.Int64 // of a message
	unlinked, muted atomic.Bool  // no message can be sent; all are lost
	messages        atomic.Int64
}

// inLab runs f with a as the master.
func inLab(t *testing.T, settings roster.Settings, f func(*lab)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		l := &lab{t: t, ctx: ctx, gates: map[string]*Gate{}}
		l.delay.Store(int64(time.Millisecond))
		for _, name := range []string{"a", "b", "c"} {
			self := record.MustServerID(name)
			l.gates[name] = New(Options{Self: self, IOTimeout: time.Minute, Send: func(to record.ServerID, m *wire.Allowance) bool {
				if !l.unlinked.Load() && l.messages.Add(1) > 0 && !l.muted.Load() {
					time.AfterFunc(time.Duration(l.delay.Load()), func() { l.gates[to.String()].Receive(self, m) })
				}
				return !l.unlinked.Load()
			}})
		}
		l.adopt("a", settings)
		defer func() {
			cancel()
			l.clients.Wait()
			for _, g := range l.gates {
				g.Close()
			}
		}()
		f(l)
	})
}

func (l *lab) adopt(master string, settings roster.Settings) {
	for _, g := range l.gates {
		g.Adopt(&roster.Roster{Epoch: record.Epoch{Counter: 1, Server: record.MustServerID(master)}, Options: roster.Options{Settings: settings}})
	}
}

// load is a connection that sends requests of one size as fast as it may.
type load struct {
	done atomic.Int64
	stop context.CancelFunc
}

// start begins a load. Each request takes 100 µs beyond the gate.
func (l *lab) start(server string, depth, bytes int) *load {
	return l.startAs("", server, 1, depth, bytes)
}

// startAs is like start, for a client with several connections.
func (l *lab) startAs(client, server string, connections, depth, bytes int) *load {
	ctx, stop := context.WithCancel(l.ctx)
	c := &load{stop: stop}
	for range connections {
		f := l.gates[server].NewFlow(0, client)
		for range depth {
			l.clients.Go(func() {
				for ctx.Err() == nil && f.Change(ctx, bytes) == nil {
					c.done.Add(1)
					time.Sleep(100 * time.Microsecond)
				}
			})
		}
	}
	return c
}

// wantRates checks the requests per second of each load, over some seconds, to within 2 % and one request.
func (l *lab) wantRates(seconds float64, want map[*load]float64) {
	l.t.Helper()
	before := map[*load]int64{}
	for c := range want {
		before[c] = c.done.Load()
	}
	time.Sleep(time.Duration(seconds * float64(time.Second)))
	for c, rate := range want {
		if got := float64(c.done.Load() - before[c]); math.Abs(got-rate*seconds) > 1+rate*seconds/50 {
			l.t.Errorf("%.1f requests a second, want %.1f", got/seconds, rate)
		}
	}
}

// begin starts one request, and returns a function that reports whether it has passed the gate.
func (l *lab) begin(f *Flow, bytes int) (passed func() bool) {
	var done atomic.Bool
	l.clients.Go(func() { done.Store(f.Change(l.ctx, bytes) == nil) })
	synctest.Wait()
	return func() bool { synctest.Wait(); return done.Load() }
}

func TestLoneClientGetsTheWholeLimitAnywhere(t *testing.T) {
	for _, tt := range []struct {
		name, server string
		settings     roster.Settings
		delay        time.Duration
		depth, bytes int
		want         float64
	}{
		{"master", "a", "iops=1000", 0, 1, 4 * kib, 1000},
		{"slave", "b", "iops=1000", time.Millisecond, 1, 4 * kib, 1000},
		{"distant slave", "b", "iops=1000", 100 * time.Millisecond, 32, 4 * kib, 1000},
		{"lowest rate", "b", "iops=10", time.Millisecond, 128, 0, 10},
		{"bytes", "b", "bandwidth=104857600 iops=2000", time.Millisecond, 8, mib, 100},
		{"requests before bytes", "a", "bandwidth=104857600 iops=500", 0, 8, 4 * kib, 500},
		{"larger than the burst", "b", "bandwidth=4194304", time.Millisecond, 8, 2 * mib, 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inLab(t, tt.settings, func(l *lab) {
				l.delay.Store(int64(tt.delay))
				c := l.start(tt.server, tt.depth, tt.bytes)
				time.Sleep(time.Second)
				l.wantRates(4, map[*load]float64{c: tt.want})
			})
		})
	}
}

func TestClientsOfAllServersShareOneLimitEqually(t *testing.T) {
	inLab(t, "iops=1200", func(l *lab) {
		a, b1, b2, c := l.start("a", 1, 4*kib), l.start("b", 64, 4*kib), l.start("b", 1, 4*kib), l.start("c", 8, 4*kib)
		time.Sleep(time.Second)
		l.wantRates(4, map[*load]float64{a: 300, b1: 300, b2: 300, c: 300})
		a.stop()
		b1.stop()
		time.Sleep(time.Second / 2)
		l.wantRates(2, map[*load]float64{b2: 600, c: 600})
	})
}

func TestMoreConnectionsGetNoLargerShare(t *testing.T) {
	for _, at := range []string{"aa", "ab", "ba", "bb", "bc"} {
		for _, depth := range []int{1, 8} {
			inLab(t, "bandwidth=8388608", func(l *lab) {
				vm, backup := l.startAs("vm", at[:1], 1, depth, 16*kib), l.startAs("backup", at[1:], 16, 4, 32*kib)
				time.Sleep(time.Second)
				l.wantRates(8, map[*load]float64{vm: 256, backup: 128})
				vm.stop()
				time.Sleep(time.Second)
				l.wantRates(4, map[*load]float64{backup: 256})
			})
		}
	}
}

func TestSmallRequestsDoNotWaitBehindAnotherClientsLargeOne(t *testing.T) {
	inLab(t, "bandwidth=1048576", func(l *lab) {
		l.start("a", 4, 32*mib)
		small := l.start("a", 1, 4*kib)
		time.Sleep(time.Second)
		l.wantRates(2, map[*load]float64{small: 128})
	})
}

func TestBurstIsShortAfterALongPause(t *testing.T) {
	inLab(t, "iops=1000", func(l *lab) {
		time.Sleep(time.Hour)
		f, passed := l.gates["a"].NewFlow(0, ""), 0
		for ; passed < 1000; passed++ {
			if done, _ := f.ReadNow(kib, func() (bool, error) { return true, nil }); !done {
				break
			}
		}
		if passed != 200 {
			l.t.Errorf("%d requests passed at once, want 200", passed)
		}
	})
}

func TestReadThatMustBeRepeatedCountsOnce(t *testing.T) {
	inLab(t, "iops=10", func(l *lab) {
		f := l.gates["a"].NewFlow(0, "")
		if _, err := f.ReadNow(4*kib, func() (bool, error) { return false, nil }); err != nil || !l.begin(f, 4*kib)() {
			l.t.Errorf("the first attempt used up the only token (%v)", err)
		}
	})
}

func TestChangedLimitActsOnWaitingRequests(t *testing.T) {
	for _, server := range []string{"a", "b"} {
		inLab(t, "bandwidth=1048576", func(l *lab) {
			f := l.gates[server].NewFlow(0, "")
			passed := l.begin(f, 32*mib)
			l.adopt("a", "bandwidth=1073741824")
			if !passed() {
				l.t.Errorf("%s: a request waits after the limit was raised", server)
			}
			l.adopt("a", "bandwidth=1048576")
			passed = l.begin(f, 8*mib)
			if time.Sleep(7 * time.Second); passed() {
				l.t.Errorf("%s: a request was paid with the tokens of a higher limit", server)
			}
			if l.adopt("a", ""); !passed() {
				l.t.Errorf("%s: a request waits after the limit was removed", server)
			}
		})
	}
}

func TestLimitHoldsAfterAFailover(t *testing.T) {
	inLab(t, "iops=600", func(l *lab) {
		a, b, c := l.start("a", 4, kib), l.start("b", 4, kib), l.start("c", 4, kib)
		time.Sleep(time.Second)
		l.adopt("b", "iops=600")
		time.Sleep(time.Second / 4)
		l.wantRates(3, map[*load]float64{a: 200, b: 200, c: 200})
	})
}

func TestServerWithoutMasterLimitsItsClientsAloneUntilThatIsBack(t *testing.T) {
	for _, silent := range []bool{false, true} {
		inLab(t, "iops=600", func(l *lab) {
			fault := &l.unlinked
			if silent {
				fault = &l.muted
			}
			a, b := l.start("a", 4, kib), l.start("b", 4, kib)
			fault.Store(true)
			time.Sleep(2 * time.Second)
			sent := l.messages.Load()
			l.wantRates(3, map[*load]float64{a: 600, b: 600})
			if n := l.messages.Load() - sent; n > 4 {
				l.t.Errorf("%d messages went to a silent master in 3s", n)
			}
			fault.Store(false)
			time.Sleep(2 * time.Second)
			l.wantRates(3, map[*load]float64{a: 300, b: 300})
		})
	}
}

func TestProbeOfAClientDoesNotWait(t *testing.T) {
	inLab(t, "iops=10", func(l *lab) {
		for range 20 {
			l.start("b", 4, kib)
		}
		time.Sleep(time.Second)
		f, began := l.gates["b"].NewFlow(0, ""), time.Now()
		if err := f.Read(l.ctx, 512); err != nil || time.Since(began) > 0 {
			l.t.Errorf("the probe took %v: %v", time.Since(began), err)
		}
		if err := f.Read(l.ctx, 512); err != nil || time.Since(began) < time.Second {
			l.t.Errorf("a second small read took only %v: %v", time.Since(began), err)
		}
	})
}

func TestNoConnectionWaitsForTheWholeIOTimeout(t *testing.T) {
	inLab(t, "bandwidth=1048576", func(l *lab) {
		loads := []*load{l.start("a", 2, 32*mib), l.start("a", 2, 32*mib), l.start("b", 2, 32*mib)}
		time.Sleep(59 * time.Second)
		for i, c := range loads {
			if got := c.done.Load(); got != 1 {
				l.t.Errorf("connection %d has passed %d requests, want 1", i, got)
			}
		}
	})
}

func TestRequestOfAClosedConnectionLeavesItsPlace(t *testing.T) {
	inLab(t, "bandwidth=1048576", func(l *lab) {
		f := l.gates["a"].NewFlow(0, "")
		ctx, cancel := context.WithTimeout(l.ctx, time.Second)
		defer cancel()
		if err := f.Change(ctx, 32*mib); !errors.Is(err, context.DeadlineExceeded) {
			l.t.Errorf("got %v, want the context's error", err)
		}
		c := l.start("a", 1, 4*kib)
		time.Sleep(time.Second)
		l.wantRates(2, map[*load]float64{c: 256})
	})
}

func TestHurryFreesOneRouteForAMoment(t *testing.T) {
	inLab(t, "bandwidth=1048576", func(l *lab) {
		g := l.gates["b"]
		f := g.NewFlow(7, "")
		own, other := l.begin(f, 32*mib), l.begin(g.NewFlow(9, ""), 32*mib)
		g.Hurry(7)
		if next := l.begin(f, 32*mib); !own() || !next() || other() {
			l.t.Errorf("passed: the waiting request %v, the next %v, another route's %v", own(), next(), other())
		}
		if time.Sleep(hurryFor); l.begin(f, 32*mib)() {
			l.t.Error("the route stays free")
		}
	})
}

func TestStatusNamesTheLimitWhileRequestsWait(t *testing.T) {
	inLab(t, "bandwidth=1048576 iops=1000", func(l *lab) {
		want := func(limited bool) {
			l.t.Helper()
			for name, g := range l.gates {
				st, is := g.Status(), limited && name != "c"
				if st.Limited != is || st.AtBandwidth != is || st.AtIOPS || st.IOPS != 1000 || st.BandwidthBytes != mib {
					l.t.Errorf("%s reports %+v", name, st)
				}
			}
		}
		want(false)
		c := l.start("b", 1, mib)
		time.Sleep(5 * time.Second)
		want(true)
		c.stop()
		time.Sleep(limitedFor + 2*bucket.Tick)
		want(false)
		if st := l.gates["b"].Status(); st.Waits < 5 || math.Abs(st.WaitSeconds-5) > 0.1 {
			l.t.Errorf("b counts %d waits of %.2fs, want 5s", st.Waits, st.WaitSeconds)
		}
		sent := l.messages.Load()
		if time.Sleep(time.Minute); l.messages.Load() != sent {
			l.t.Errorf("an idle volume sent %d messages", l.messages.Load()-sent)
		}
	})
}

// The metrics show 0 while there is no limit, so an old total would look like a sudden increase.
func TestWaitsCountFromZeroWhenALimitReturns(t *testing.T) {
	inLab(t, "bandwidth=1048576", func(l *lab) {
		g := l.gates["a"]
		passed := l.begin(g.NewFlow(0, ""), 32*mib)
		time.Sleep(time.Second)
		if l.adopt("a", ""); !passed() {
			l.t.Error("a request waits without a limit")
		}
		l.adopt("a", "iops=10")
		if st := g.Status(); st.Waits != 0 || st.WaitSeconds != 0 {
			l.t.Errorf("%d waits of %.2fs are left over", st.Waits, st.WaitSeconds)
		}
	})
}

func TestVolumeWithoutLimitsTakesNoLock(t *testing.T) {
	g := New(Options{})
	f := g.NewFlow(0, "")
	g.mu.Lock()
	defer g.mu.Unlock()
	allocs := testing.AllocsPerRun(10, func() {
		done, err := f.ReadNow(mib, func() (bool, error) { return true, nil })
		if err = errors.Join(err, f.Read(t.Context(), mib), f.Change(t.Context(), mib)); err != nil || !done {
			t.Errorf("done %v: %v", done, err)
		}
	})
	if allocs > 0 || g.Status() != nil {
		t.Errorf("%v allocations, status %v", allocs, g.Status())
	}
}

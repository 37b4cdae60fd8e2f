package pace

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestWaitsCoverTheLastMinute(t *testing.T) {
	seed := seeds.Next(t)
	t.Log("seed", seed)
	dice := rand.New(rand.NewPCG(seed, 0))
	var k Meter
	b := record.MustServerID("b")
	now := time.Hour
	var all []time.Duration
	for seq := record.Seq(1); seq <= 5000; seq++ {
		k.Numbered(seq, seq-1, now)
		wait := time.Duration(100+dice.IntN(100_000)) * time.Microsecond
		if dice.IntN(50) == 0 {
			wait *= 20
		}
		k.Acknowledged(b, seq-1, seq, now+wait)
		all = append(all, wait)
	}
	slices.Sort(all)
	got := k.Of(b, now+time.Second)
	if got.Writes != 5000 {
		t.Fatalf("%d writes were measured, want 5000", got.Writes)
	}
	for _, q := range []struct {
		name      string
		got, want time.Duration
	}{{"median", got.Median, all[2499]}, {"p99", got.P99, all[4949]}} {
		if q.got < q.want || q.got > q.want*5/4 {
			t.Errorf("%s is %v, want %v or up to a quarter more", q.name, q.got, q.want)
		}
	}
	if got := k.Of(b, now+spanTime+10*time.Second); got.Writes != 0 {
		t.Errorf("%d writes are counted a minute later", got.Writes)
	}
}

func TestUncommittedTimestampsAreBounded(t *testing.T) {
	var k Meter
	b := record.MustServerID("b")
	now := time.Hour
	k.Numbered(1, 0, now)
	for seq := record.Seq(2); seq <= 3*stampsMax; seq++ {
		k.Numbered(seq, 0, now)
	}
	if len(k.stamps) > stampsMax {
		t.Fatalf("%d stamps are kept, want at most %d", len(k.stamps), stampsMax)
	}
	k.Acknowledged(b, 0, 3*stampsMax, now+time.Second)
	if got := k.Of(b, now+time.Second); got.Writes != 3*stampsMax || got.Mean != time.Second {
		t.Errorf("measured %+v, want %d writes of a second", got, 3*stampsMax)
	}
	k.Numbered(3*stampsMax, 3*stampsMax, now)
	if len(k.stamps) != 0 {
		t.Errorf("%d stamps are left when all is committed", len(k.stamps))
	}
}

// A server was called slow for 3 ms against 0.2 ms, and after nearly every restart.
func TestSlownessIsReportedOnlyAfterAMinute(t *testing.T) {
	a, b := record.MustServerID("a"), record.MustServerID("b")
	const ms = time.Millisecond
	steady := func(wait time.Duration) func(int) time.Duration { return func(int) time.Duration { return wait } }
	for _, tt := range []struct {
		what   string
		forB   func(second int) time.Duration
		forA   time.Duration
		every  int // seconds between writes, of which there are ten each time
		out    int // the second in which b leaves and returns
		called int // the second from which b is called slow; 0: never
	}{
		{"3 ms against 0.2 ms", steady(3 * ms), ms / 5, 1, 0, 0},
		{"15 ms against 0.2 ms", steady(15 * ms), ms / 5, 1, 0, 0},
		{"30 ms against 10 ms", steady(30 * ms), 10 * ms, 1, 0, 0},
		{"30 ms against 2 ms", steady(30 * ms), 2 * ms, 1, 0, 60},
		{"the same, with a write now and then", steady(30 * ms), 2 * ms, 20, 0, 60},
		{"the same, with a restart", steady(30 * ms), 2 * ms, 1, 50, 110},
		{"slow for 50 s after its start", func(s int) time.Duration { return map[bool]time.Duration{true: 200 * ms, false: ms}[s < 50] }, ms, 1, 0, 0},
		{"stuck for a second now and then", func(s int) time.Duration { return map[bool]time.Duration{true: time.Second, false: ms}[s%25 == 0] }, ms, 1, 0, 0},
	} {
		var k Meter
		seq, called := record.Seq(1), 0
		k.Numbered(seq, 0, time.Hour)
		for s := range 180 {
			now := time.Hour + time.Duration(s)*time.Second
			if s%tt.every == 0 {
				for range 10 {
					k.Numbered(seq+1, seq, now)
					k.Acknowledged(a, seq, seq+1, now+tt.forA)
					k.Acknowledged(b, seq, seq+1, now+tt.forB(s))
					seq++
				}
			}
			servers := []record.ServerID{a, b}
			if tt.out > 0 && s == tt.out {
				servers = servers[:1]
			}
			if _, is := k.Look(servers, now+time.Second/2); is.Server == b && called == 0 {
				called = s
			}
		}
		if called < tt.called || called > tt.called+5 || tt.called == 0 && called > 0 {
			t.Errorf("%s: called slow from second %d on, want %d", tt.what, called, tt.called)
		}
	}
}

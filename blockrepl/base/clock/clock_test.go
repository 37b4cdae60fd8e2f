package clock

import (
	"testing"
	"time"
)

func TestClockCountsASuspendWithoutExtraSystemCalls(t *testing.T) {
	const ms, s = int64(time.Millisecond), int64(time.Second)
	var wall, mono, slept, asked int64 = 1000 * s, 0, 7 * s, 0
	c := &Clock{
		now:  func() (int64, int64) { return wall, mono },
		boot: func() int64 { asked++; return mono + slept },
	}
	pass := func(d int64) { wall, mono = wall+d, mono+d }
	for _, step := range []struct {
		what  string
		do    func()
		asked int64
	}{
		{"first", func() {}, 1},
		{"a moment", func() { pass(ms / 4) }, 0},
		{"an hour", func() { pass(3600 * s) }, 0},
		{"a suspend", func() { wall, slept = wall+30*s, slept+30*s }, 1},
		{"after it", func() { pass(10 * ms) }, 0},
		{"a short suspend", func() { wall, slept = wall+2*ms, slept+2*ms }, 1},
		{"wall clock set back", func() { wall -= 3600 * s }, 1},
		{"after that", func() { pass(s) }, 0},
		{"a suspend in which somebody set the wall clock, too", func() { wall, slept = wall-5*s, slept+30*s }, 1},
	} {
		before := asked
		step.do()
		if got, want := int64(c.Now()), mono+slept; got != want {
			t.Errorf("%s: %d, want %d", step.what, got, want)
		}
		if asked-before != step.asked {
			t.Errorf("%s: the kernel was asked %d times, want %d", step.what, asked-before, step.asked)
		}
	}
}

// A thread that is preempted between the readings must not cache a wrong offset.
func TestClockDiscardsOffsetReadDuringPreemption(t *testing.T) {
	var wall, mono, slow int64 = 1e12, 0, 50 * int64(time.Millisecond)
	c := &Clock{
		now:  func() (int64, int64) { return wall, mono },
		boot: func() int64 { wall, mono = wall+slow, mono+slow; return mono + 5 },
	}
	for i := range 3 {
		if got := int64(c.Now()); got != mono+5 {
			t.Fatalf("reading %d: %d, the clock was at %d", i, got, mono+5)
		}
	}
	slow = 0
	c.Now()
	slow = int64(time.Hour)
	for i := range 3 {
		wall, mono = wall+1000, mono+1000
		if got := int64(c.Now()); got != mono+5 {
			t.Fatalf("later reading %d: %d, want %d", i, got, mono+5)
		}
	}
}

func TestClockAgreesWithTheKernel(t *testing.T) {
	c := New()
	last := c.Now()
	for range 10000 {
		before := bootTime()
		got := c.Now()
		if int64(got) < before-int64(time.Microsecond) || int64(got) < int64(last)-leastStep/8 {
			t.Fatalf("%d after %d, and the kernel said %d before", got, last, before)
		}
		last = got
	}
}

func BenchmarkClock(b *testing.B) {
	b.Run("kernel", func(b *testing.B) {
		for range b.N {
			bootTime()
		}
	})
	c := New()
	b.Run("cheap", func(b *testing.B) {
		for range b.N {
			c.Now()
		}
	})
}

func TestClockChoosesTheCheaperSource(t *testing.T) {
	for _, tc := range []struct {
		name       string
		both, boot int64 // the costs of reading two clocks and the boot-time clock
		direct     bool
	}{
		{"clocks in user space", 50, 150, false},
		{"a system call for each clock", 60000, 30000, true},
	} {
		var mono, calls int64
		c := &Clock{
			now:  func() (int64, int64) { mono += tc.both; return mono, mono },
			boot: func() int64 { mono += tc.boot; calls++; return mono },
		}
		c.choose()
		c.Now()
		calls = 0
		if now := int64(c.Now()); now < mono-tc.boot || (calls > 0) != tc.direct {
			t.Errorf("%s: read %d at %d with %d system calls", tc.name, now, mono, calls)
		}
	}
}

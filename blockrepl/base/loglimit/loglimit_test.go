package loglimit

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// The defaults.
const (
	burst = 12
	kinds = 256
)

func callAll(writes []func()) {
	for _, write := range writes {
		write()
	}
}

func TestRepeatedLinesAreDroppedExceptTheNewest(t *testing.T) {
	var l Lines
	var got []string
	say := func(at time.Duration, key, text string) {
		l.Write(replica.Time(at), key, func(left int) { got = append(got, fmt.Sprintf("%v %s %d", at, text, left)) })
	}
	late := func(at time.Duration) { callAll(l.Due(replica.Time(at), false)) }
	want := func(lines ...string) {
		t.Helper()
		if !slices.Equal(got, lines) {
			t.Errorf("got %q, want %q", got, lines)
		}
		got = nil
	}
	var all []string
	for i := range burst {
		say(time.Second, "a", "x")
		all = append(all, "1s x 0")
		say(time.Second, fmt.Sprint("other", i), "y") // has a burst of its own
		all = append(all, "1s y 0")
	}
	want(all...)
	say(2*time.Second, "a", "x2")
	say(50*time.Second, "a", "x3")
	late(time.Minute)
	want()
	late(time.Minute + time.Second)
	want("50s x3 1") // the newest, without the one that it replaced
	late(90 * time.Second)
	say(95*time.Second, "a", "x4")
	want()
	say(2*time.Minute+2*time.Second, "a", "x5") // Due was not called in time
	want("2m2s x5 1")
	say(4*time.Minute, "a", "x6") // it had been quiet
	say(4*time.Minute, "a", "x7")
	want("4m0s x6 0", "4m0s x7 0")
	for range burst {
		say(5*time.Minute-1, "a", "x8")
	}
	got = nil
	callAll(l.Due(replica.Time(5*time.Minute-1), true)) // the server stops
	want("4m59.999999999s x8 1")
	late(time.Hour)
	if len(l.kinds) != 0 {
		t.Errorf("%d kinds are kept that are over", len(l.kinds))
	}
}

// Names that another one makes up must not fill the log, nor the memory.
func TestExcessKindsShareOneLimit(t *testing.T) {
	var l Lines
	n := 0
	for i := range 2 * kinds {
		for range 2 * burst {
			l.Write(1, fmt.Sprint(i), func(int) { n++ })
		}
	}
	if want := kinds * burst; n != want || len(l.kinds) != kinds {
		t.Errorf("%d lines of %d kinds passed, want %d of %d", n, len(l.kinds), want, kinds)
	}
}

func TestOnceLogsALineOnlyOnce(t *testing.T) {
	l := Lines{Burst: 1, Every: Forever}
	for i, want := range []bool{true, false, false} {
		if _, ok := l.Pass(replica.Time(i)*replica.Time(100*365*24*time.Hour/2), "a"); ok != want {
			t.Errorf("line %d passes: %v", i, ok)
		}
	}
	l.Reset()
	if _, ok := l.Pass(1, "a"); !ok {
		t.Error("after a reset it is no news")
	}
}

// Lines of several kinds that waited came out in any order.
func TestDeferredLinesKeepTheirOrder(t *testing.T) {
	for range 20 {
		var l Lines
		var got []int
		for range burst {
			for k := range 8 {
				l.Write(1, fmt.Sprint(k), func(int) {})
			}
		}
		for k := range 8 {
			l.Write(replica.Time(2+k), fmt.Sprint((k*5)%8), func(int) { got = append(got, k) })
		}
		callAll(l.Due(replica.Time(2*time.Minute), false))
		if want := []int{0, 1, 2, 3, 4, 5, 6, 7}; !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}

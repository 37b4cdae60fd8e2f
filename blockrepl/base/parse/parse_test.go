package parse

import (
	"slices"
	"testing"
	"time"
)

func TestDurationTakesWhatPeopleTypeAndWhatGoPrints(t *testing.T) {
	for text, want := range map[string]time.Duration{"7d": 7 * day, "30D": 30 * day, "1d12h": 36 * time.Hour, " 1.5 days": 36 * time.Hour,
		"6mo": 180 * day, "1H30M": 90 * time.Minute, "0": 0, "720h0m0s": 30 * day, "5µs": 5 * time.Microsecond, "-1s": -time.Second} {
		if got, ok := Duration(text); !ok || got != want {
			t.Errorf("%q: got %v, %t, want %v", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "7", "6M", " 1.5 M", "1d12", "7 dogs", "300y"} {
		if got, ok := Duration(text); ok {
			t.Errorf("%q is read as %v", text, got)
		}
	}
}

func TestListSplitsAtCommasAndSpaces(t *testing.T) {
	if got, want := List(" a-*, b-*\tc,\r\n"), []string{"a-*", "b-*", "c"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestKeptTimeMustTellMinutesFromMonths(t *testing.T) {
	for text, refused := range map[string]bool{"3m": true, " 24 M": true, "1.5m": true, "30m": false, "0m": false, "3min": false, "3mo": false, "3m0s": false, "1h3m": false} {
		if err := CheckKept(text); (err != nil) != refused {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

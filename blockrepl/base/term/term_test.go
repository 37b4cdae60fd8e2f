package term

import (
	"slices"
	"testing"
	"time"
)

func TestTimesAreRoundedForReading(t *testing.T) {
	const day = 24 * time.Hour
	for d, want := range map[time.Duration]string{
		0: "0s", 1234 * time.Microsecond: "1ms", 999700 * time.Microsecond: "1s", 1450 * time.Millisecond: "1.5s", 59970 * time.Millisecond: "1m",
		200 * time.Second: "3m20s", 5 * time.Minute: "5m", time.Hour - time.Millisecond: "1h", 130 * time.Minute: "2h10m", day - time.Second: "1d 0h", 75 * time.Hour: "3d 3h",
	} {
		if got := HumanDuration(d); got != want {
			t.Errorf("%s: %s, want %s", d, got, want)
		}
	}
	for kept, want := range map[time.Duration]string{time.Hour: "1h", 90 * time.Minute: "1h30m", 12 * time.Hour: "12h", day: "24h", 36 * time.Hour: "36h", 2 * day: "2 days", 7 * day: "7 days", 30 * day: "30 days"} {
		for _, gone := range []time.Duration{0, time.Second, 29 * time.Second, 5 * time.Minute} {
			if gone > kept/100 {
				continue
			}
			if got := Retention(int64((kept - gone).Seconds())); got != want {
				t.Errorf("%s after %s: %s, want %s", kept, gone, got, want)
			}
		}
	}
	if got := Retention(20); got != "20s" {
		t.Errorf("20 seconds: %s", got)
	}
}

func TestOnlyASimilarKeyIsSuggested(t *testing.T) {
	names := []string{"admin", "peers", "cluster", "on_degraded"}
	for word, want := range map[string]string{
		"amdin": "admin", "peer": "peers", "clutser": "cluster", "ondegraded": "on_degraded", "frobnicate": "", "x": "",
	} {
		if got := Nearest(word, names); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", word, got, want)
		}
	}
}

func TestLinesAreTruncatedAndWrapped(t *testing.T) {
	for _, tt := range []struct{ line, want string }{
		{"short", "short"},
		{"exactly 12 c", "exactly 12 c"},
		{"more than 12 columns", "more than 1…"},
		{"\x1b[1mbold\x1b[0m and plain text", "\x1b[1mbold\x1b[0m and pl…"},
		{"\x1b[1mall of it is bold\x1b[0m", "\x1b[1mall of it i…\x1b[0m"},
		{"\x1b[1mfits inside\x1b[0m", "\x1b[1mfits inside\x1b[0m"},
	} {
		if got := clip(tt.line, 12); got != tt.want || visible(got) > 12 {
			t.Errorf("%q: got %q, want %q", tt.line, got, tt.want)
		}
	}
	if got := Wrap("start c; or, to continue without c: blockrepl volume member exclude vol0 c", 40); !slices.Equal(got, []string{"start c; or, to continue without c:", "blockrepl volume member exclude vol0 c"}) {
		t.Errorf("got %q", got)
	}
	if got := Fold("  c    down    -   behind 1 record, 932 B, 43.2s", 40); !slices.Equal(got, []string{"  c    down    -   behind 1", "        record, 932 B, 43.2s"}) {
		t.Errorf("got %q", got)
	}
	if got := Wrap("for a program a line stays whole, however long", 0); len(got) != 1 {
		t.Errorf("got %q", got)
	}
}

package client

import (
	"testing"
	"time"
)

// A probe costs a connection, so there are none while requests are answered, and ever fewer while a live
// server keeps them waiting for hours.
func TestSilentServerIsProbedWithBackoff(t *testing.T) {
	const look = 125 * time.Millisecond
	begin := time.Unix(1000, 0)
	for _, tt := range []struct {
		name     string
		wait     bool
		answered time.Duration   // every; 0: never
		want     []time.Duration // milliseconds after silenceFirst
	}{
		{"idle", false, 0, nil},
		{"answers often", true, 2 * look, nil},
		{"slow, but answers", true, 750 * time.Millisecond, []time.Duration{0, 875, 31625, 62375}},
		{"silent", true, 0, []time.Duration{0, 2000, 6000, 14000, 30000, 60000, 90000}},
		{"answers every ten seconds", true, 10 * time.Second, []time.Duration{0, 2000, 6000, 10000, 12000, 16000, 20750, 22750, 26750}},
	} {
		var s silence
		var got []time.Duration
		for at := time.Duration(0); at < 100*time.Second && len(got) < max(1, len(tt.want)); at += look {
			if s.look(begin.Add(at), tt.wait, tt.answered > 0 && at > 0 && at%tt.answered == 0) {
				got = append(got, at-silenceFirst)
			}
		}
		for i, at := range got {
			if i >= len(tt.want) || at < tt.want[i]*time.Millisecond || at > tt.want[i]*time.Millisecond+2*look {
				t.Errorf("%s: asked after %v, want about %d ms", tt.name, got, tt.want)
				break
			}
		}
		if len(got) < len(tt.want) {
			t.Errorf("%s: asked after %v only, want about %d ms", tt.name, got, tt.want)
		}
	}
}

func TestOnlyASilentServerIsAbandoned(t *testing.T) {
	const short, long, grace = silenceHere - 1, silenceHere, silenceGrace
	for _, tt := range []struct {
		name   string
		h      probeResults
		next   Addr
		others bool
	}{
		{"just asked", probeResults{"a", 0, false, "", 0}, "", false},
		{"may be slow", probeResults{"a", short, false, "b", grace}, "", false},
		{"slow, but lives", probeResults{"a", long, true, "", 0}, "a", false},
		{"lives, as others do", probeResults{"a", long, true, "b", grace}, "a", false},
		{"nobody serves: there is no master", probeResults{"a", long, false, "", 0}, "", true},
		{"another one serves", probeResults{"a", long, false, "b", grace}, "b", true},
		{"all are about to answer", probeResults{"a", long, false, "b", grace - 1}, "", true},
	} {
		if next, others := tt.h.verdict(); next != tt.next || others != tt.others {
			t.Errorf("%s: go to %q, ask others %v; want %q, %v", tt.name, next, others, tt.next, tt.others)
		}
	}
}

func TestServingServerIsTriedNext(t *testing.T) {
	c := threeServers()
	c.prefer = "c:1"
	for _, want := range []Addr{"c:1", "a:1", "b:1"} {
		if c.lost(time.Time{}, errSilent, 1); c.server() != want {
			t.Errorf("next is %s, want %s", c.server(), want)
		}
	}
}

package roster

import (
	"testing"
	"time"
)

func TestSettingsKeepUnknownKeys(t *testing.T) {
	s := Settings("later=1 scrub_every=1h0m0s").Apply(Settings("").With(KeyScrubEvery, "").With(KeySnapshots, "daily:7"))
	if s != "bookmarks=daily:7 later=1" {
		t.Errorf("settings are %q", s)
	}
}

func TestScrubbingIsOnByDefault(t *testing.T) {
	for s, want := range map[Settings]time.Duration{"": DefaultScrubEvery, "scrub_every=0s": 0, "a=b scrub_every=2h0m0s": 2 * time.Hour} {
		if got := s.ScrubEvery(); got != want {
			t.Errorf("%q: scrubs every %v, want %v", s, got, want)
		}
	}
}

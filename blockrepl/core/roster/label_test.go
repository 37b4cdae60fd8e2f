package roster

import (
	"strings"
	"testing"
)

func TestLabelStaysTextAndTouchesNoOtherKey(t *testing.T) {
	for _, text := range []string{"shop/db", "a scrub_every=1s", "ends with =", "100% <b>é</b>+", strings.Repeat("/", LabelMax)} {
		s := Settings("bookmarks=daily:7").Apply(Settings("").WithText(KeyLabel, text).WithText(KeyOrigin, strings.Repeat("/", OriginMax)))
		if err := CheckText(KeyLabel, text); err != nil || s.Text(KeyLabel) != text || s.Chosen() != "bookmarks=daily:7" || len(s)-len(s.Chosen()) > SettingsMax/4 {
			t.Errorf("%q yields %q: %v", text, s, err)
		}
	}
	for _, text := range []string{"two\nlines", "\x1b[2J", "\xff", "\u202eturned", strings.Repeat("x", LabelMax+1)} {
		if CheckText(KeyLabel, text) == nil || Settings("").WithText(KeyLabel, text).Text(KeyLabel) != "" {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestClaimTouchesNoOtherKeyAndYieldsToThem(t *testing.T) {
	longest := strings.Repeat("x", ClaimMax)
	s := Settings("iops=10").Apply(Settings("").WithClaim(longest))
	if s.Get(KeyClaim) != longest || s.Chosen() != "iops=10" {
		t.Errorf("got %q, of which a clone gets %q", s, s.Chosen())
	}
	for _, text := range []string{"", "a iops=20", "a=", "\x1b[2J", "é", longest + "x"} {
		if got := s.Apply(Settings("").WithClaim(text)); got != "iops=10" {
			t.Errorf("%q yields %q", text, got)
		}
	}
	names := strings.Repeat("n", SettingsMax-ClaimMax)
	if got := s.Apply(Settings("").With(KeyNames, names)); got != Settings("iops=10 names="+names) {
		t.Errorf("got %d bytes with the claim %q, want the other keys alone", len(got), got.Get(KeyClaim))
	}
}

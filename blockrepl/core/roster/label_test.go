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

package client

import (
	"errors"
	"testing"
	"time"
	_ "time/tzdata" // the host may have none
)

func TestTimeHasOneMeaningOrIsRefused(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 10, 26, 2, 30, 0, 0, berlin)
	for text, want := range map[string]string{
		"2026-10-25":                  "2026-10-24T22:00:00Z",
		"2026-10-25T01:59":            "2026-10-24T23:59:00Z",
		"2026-10-25 03:00:00":         "2026-10-25T02:00:00Z",
		"2026-10-25 02:30:00+02:00":   "2026-10-25T00:30:00Z",
		"2026-10-25 02:30:00 +0100":   "2026-10-25T01:30:00Z",
		"2026-10-25T02:30-05:00":      "2026-10-25T07:30:00Z",
		"2026-10-25T02:30:00.25Z":     "2026-10-25T02:30:00.25Z",
		"2026-10-25 02:30:00 CEST":    "2026-10-25T00:30:00Z",
		"2026-10-25 02:30:00 CET":     "2026-10-25T01:30:00Z",
		"2026-10-25 02:30:00 UTC":     "2026-10-25T02:30:00Z",
		"-2d":                         "2026-10-24T01:30:00Z",
		FormatTime(now):               "2026-10-26T01:30:00Z",
		"2026-10-25 02:30:00":         "",
		"2026-03-29T02:30":            "",
		"2026-10-25 02:30:00 NOWHERE": "",
	} {
		m, err := ParseMoment(text, now)
		if want == "" && !errors.Is(err, ErrUnclearTime) || want != "" && (err != nil || m.String() != want) {
			t.Errorf("%s: %v, %v; want %q", text, m, err, want)
		}
	}
}

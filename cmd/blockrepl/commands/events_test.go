package commands

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestSinceAcceptsCommonFormats(t *testing.T) {
	now := time.Date(2026, 12, 20, 9, 30, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"2h": "2026-12-20T07:30:00+01:00", "-15m": "2026-12-20T09:15:00+01:00",
		"2026-12-19": "2026-12-19T00:00:00+01:00", "2026-12-19 15:04": "2026-12-19T15:04:00+01:00",
		"2026-12-19 15:04:05": "2026-12-19T15:04:05+01:00", "2026-12-19T15:04:05Z": "2026-12-19T15:04:05Z",
		"08:15": "2026-12-20T08:15:00+01:00", "10:00": "2026-12-19T10:00:00+01:00",
	} {
		if got, err := parseSince(text, now); err != nil || got.Format(time.RFC3339) != want {
			t.Errorf("%s: %v, %v, want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"2", "yesterday", "2026-13-01", "25:00"} {
		if got, err := parseSince(text, now); err == nil {
			t.Errorf("%s is taken for %v", text, got)
		}
	}
}

// An event log without events of a volume printed nothing, also when there is no such volume.
func TestEventsForAnUnknownVolumeListTheKnownOnes(t *testing.T) {
	addr := adminServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/events/log" {
			answering(client.EventLog{})(w, r)
			return
		}
		answering(clusterOf(14, false))(w, r)
	})
	code, out, errs := runHere(t, "events", "--admin", addr, "database-99")
	if code != term.ExitError || out != "" || !strings.Contains(errs, `cluster lab has no volume "database-99"`) || !strings.Contains(errs, "it has database-1, database-2, ") ||
		!strings.Contains(errs, "database-12 and 2 more") {
		t.Errorf("exit %d, %q, %q", code, out, errs)
	}
	if code, out, errs := runHere(t, "events", "--admin", addr, "database-7"); code != term.ExitOK || out+errs != "" {
		t.Errorf("of a volume to which nothing happened: exit %d, %q, %q", code, out, errs)
	}
}

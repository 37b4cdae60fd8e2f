package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestServersWithTheSameHistoryShareALine(t *testing.T) {
	noon := time.Date(2026, 1, 31, 12, 0, 0, 0, time.Local)
	all := client.HistoryStatus{WantedSeconds: 86400, Since: noon, ExactSince: noon}
	list := client.BookmarkList{History: map[string]client.HistoryStatus{"a": all, "b": {WantedSeconds: 86400}, "c": all,
		"d": {WantedSeconds: 86400, Since: noon, ExactSince: noon.Add(time.Hour)}}}
	var out strings.Builder
	printHistory(&out, &list, "snapshot")
	want := `history on a c: back to any moment since 2026-01-31 12:00:00
history on b: none yet of 24h, or its disk has no space
history on d: back to any moment since 2026-01-31 13:00:00, to automatic snapshots since 2026-01-31 12:00:00
`
	want = strings.ReplaceAll(want, ":00:00", ":00:00"+noon.Format("-07:00"))
	if out.String() != want {
		t.Errorf("printed:\n%s\nwant:\n%s", out.String(), want)
	}
}

func TestServersThatIgnoreAHoldAreNamedOnce(t *testing.T) {
	var out strings.Builder
	on := func(servers ...string) client.BookmarkReport {
		return client.BookmarkReport{Bookmark: client.Bookmark{HoldIgnoredBy: servers}}
	}
	printIgnoredHold(&out, on())
	printIgnoredHold(&out, on("c"), on("b", "c"))
	if got := out.String(); strings.Count(got, "\n") != 1 || !strings.HasSuffix(got, "upgrade b c\n") {
		t.Errorf("printed %q", got)
	}
}

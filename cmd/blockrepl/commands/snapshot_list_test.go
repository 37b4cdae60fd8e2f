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
	list := client.VolumeSnapshots{History: map[string]client.HistoryStatus{"a": all, "b": {WantedSeconds: 86400}, "c": all,
		"d": {WantedSeconds: 86400, Since: noon, ExactSince: noon.Add(time.Hour)}}}
	var out strings.Builder
	printHistory(&out, &list)
	want := `history on a c: back to any moment since 2026-01-31 12:00:00
history on b: none yet of the 24h that are configured, or its disk has no space
history on d: back to any moment since 2026-01-31 13:00:00, to automatic snapshots since 2026-01-31 12:00:00
`
	want = strings.ReplaceAll(want, ":00:00", ":00:00"+noon.Format("-07:00"))
	if out.String() != want {
		t.Errorf("printed:\n%s\nwant:\n%s", out.String(), want)
	}
}

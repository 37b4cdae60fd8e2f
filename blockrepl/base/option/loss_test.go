package option

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestLossNamesWhatASettingDeletes(t *testing.T) {
	now := time.Date(2026, 1, 6, 18, 0, 0, 0, time.UTC)
	ago := func(hours time.Duration) time.Time { return now.Add(-hours * time.Hour) }
	list := client.VolumeSnapshots{History: map[string]client.HistoryStatus{
		"a": {WantedSeconds: 24 * 3600, Since: ago(2)}, "b": {WantedSeconds: 24 * 3600, Since: ago(5)}, "full": {WantedSeconds: 24 * 3600}}}
	for day := 1; day <= 5; day++ { // today's is still due
		at := time.Date(2026, 1, day, 0, 0, 0, 0, time.UTC)
		list.Snapshots = append(list.Snapshots, client.Snapshot{Name: at.Format("daily.20060102-150405"), Seq: uint64(day), Time: at, Held: day == 1})
	}
	whole := "the whole history, which begins at " + client.FormatTime(ago(5))
	for words, want := range map[string]string{
		"history=unlimited":             "",
		"history=24h":                   "",
		"history=6h":                    "",
		"history=1h":                    "the history from " + client.FormatTime(ago(5)) + " to " + client.FormatTime(ago(1)),
		"history=off":                   whole,
		"snapshots=off":                 "",
		"snapshots=hourly:1":            "",
		"snapshots=daily:5":             "",
		"snapshots=daily:4":             "the scheduled snapshot daily.20260102-000000",
		"history=off snapshots=daily:3": whole + ", and 2 scheduled snapshots (daily.20260102-000000, daily.20260103-000000)",
	} {
		var v Values
		for word := range strings.FieldsSeq(words) {
			in, err := read(word)
			if err != nil {
				t.Fatal(err)
			}
			v = v.With(in.Values)
		}
		if got := v.Loss(&list, now); got != want || want != "" && !v.MayDelete() {
			t.Errorf("%s: got %q, want %q; may delete: %v", words, got, want, v.MayDelete())
		}
	}
}

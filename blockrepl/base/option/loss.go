package option

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/schedule"
)

// lossNamesMax is the most snapshots that the text of Values.Loss lists by name.
const lossNamesMax = 3

// MayDelete reports whether setting these options on a volume could delete history or snapshots. Loss says what would
// be deleted.
func (v Values) MayDelete() bool { return v[History] != "" || v.isOn(Snapshots) }

// Loss describes the history and the snapshots that setting these options on a volume would delete at once. The text is
// a noun phrase for a warning, or "" if nothing would be deleted. list holds the volume's snapshots.
func (v Values) Loss(list *client.VolumeSnapshots, now time.Time) string {
	q := v.Set()
	var parts []string
	if q.HistorySeconds != nil {
		parts = append(parts, historyLoss(*duration(q.HistorySeconds), list.History, now))
	}
	if q.Snapshots != nil {
		parts = append(parts, scheduleLoss(*q.Snapshots, list.Snapshots, now))
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", and ")
}

// historyLoss describes the point-in-time history that the servers would delete if its retention were shortened to
// length, or returns "".
func historyLoss(length time.Duration, histories map[string]client.HistoryStatus, now time.Time) string {
	var oldest time.Time
	for _, h := range histories {
		shorter := int64(length/time.Second) < h.WantedSeconds
		if shorter && !h.Since.IsZero() && (oldest.IsZero() || h.Since.Before(oldest)) {
			oldest = h.Since
		}
	}
	switch cut := now.Add(-length); {
	case oldest.IsZero():
	case length == 0:
		return "the whole history, which begins at " + client.FormatTime(oldest)
	case oldest.Before(cut):
		return fmt.Sprintf("the history from %s to %s", client.FormatTime(oldest), client.FormatTime(cut))
	}
	return ""
}

// scheduleLoss describes the snapshots that the new schedule text would remove, or returns "". It includes those that
// must make way for the snapshots that the schedule takes at once.
func scheduleLoss(text string, snapshots []client.Snapshot, now time.Time) string {
	wanted, _ := schedule.Parse(text) // the text is valid, because Values.Set skips invalid values
	var list []schedule.Snapshot
	for _, b := range snapshots {
		list = append(list, schedule.Snapshot{Name: b.Name, Seq: b.Seq, Time: b.Time, Held: b.Held, Lost: b.Lost})
	}
	take, _ := new(schedule.Schedule).Due(wanted, list, schedule.Now{Wall: now})
	for _, name := range take {
		list = append(list, schedule.Snapshot{Name: name, Time: now})
	}
	switch _, remove := new(schedule.Schedule).Due(wanted, list, schedule.Now{Wall: now}); len(remove) {
	case 0:
		return ""
	case 1:
		return "the scheduled snapshot " + remove[0]
	default:
		return fmt.Sprintf("%d scheduled snapshots (%s)", len(remove), units.Some(remove, lossNamesMax))
	}
}

// SetOnNew is like Set, for a volume that nobody uses yet, and whose history therefore may go.
func (v Values) SetOnNew() client.SetRequest {
	q := v.Set()
	q.AcceptLoss = true
	return q
}

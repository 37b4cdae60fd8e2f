package retained

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
)

func TestExcessStopsOnlyOnADiskThatIsGettingShort(t *testing.T) {
	const gib = 1 << 30
	for name, c := range map[string]struct {
		named, free, claims int64
		want                bool
	}{
		"within the bound":                 {named: 10, free: 1},
		"half empty, whatever is promised": {named: 11, free: 501, claims: 5000},
		"the others need the rest":         {named: 11, free: 300, claims: 300, want: true},
		"the others need less":             {named: 11, free: 300, claims: 200},
		"others without a quota":           {named: 11, free: 90, want: true},
	} {
		a := account{ProjectRetained: client.ProjectRetained{BoundBytes: 10 * gib, SnapshotBytes: c.named * gib}}
		if got := a.stops(reclaim.Disk{Free: c.free * gib, Total: 1000 * gib, Reserve: gib / 4}, c.claims*gib); got != c.want {
			t.Errorf("%s: stops is %v", name, got)
		}
	}
}

func TestBacklogsShareTheRestOfTheBoundOnAShortDisk(t *testing.T) {
	const gib = 1 << 30
	for name, c := range map[string]struct {
		bound, free, want int64
		limited           bool
	}{
		"no bound":         {free: 1},
		"room on the disk": {bound: 10, free: 200},
		"short":            {bound: 10, free: 90, want: 2, limited: true},
		"beyond the bound": {bound: 3, free: 90, limited: true},
	} {
		a := account{ProjectRetained: client.ProjectRetained{BoundBytes: c.bound * gib, SnapshotBytes: 4 * gib}}
		if got, limited := a.backlogMax(reclaim.Disk{Free: c.free * gib, Total: 1000 * gib, Reserve: gib / 4}, 3); got != c.want*gib || limited != c.limited {
			t.Errorf("%s: got %d, %v", name, got, limited)
		}
	}
}

func TestBacklogOfAJoinedServerIsBoundedBeforeOthersLoseData(t *testing.T) {
	const mib = 1 << 20
	d := reclaim.Disk{Total: 1 << 40, Reserve: 200 * mib, Need: 216 * mib}
	for name, c := range map[string]struct{ free, share, want int64 }{
		"short, but nothing is in danger":   {free: d.Total / 20},
		"before history":                    {free: d.Ample() + mib, share: 100 * mib, want: 100 * mib},
		"before history, with no share":     {free: d.Ample() + mib, want: catchUpBytes},
		"before removed volumes":            {free: d.Scarce() + mib, share: mib, want: mib},
		"before removed volumes, with none": {free: d.Scarce() + mib, want: 1},
	} {
		d.Free = c.free
		if got := joinedBacklogMax(d, c.share); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

package schedule

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// volume carries out what a Schedule decides.
type volume struct {
	Schedule
	plan  Plan
	list  []Snapshot
	now   Now
	taken int
	seq   uint64
}

func newVolume(t *testing.T, text string) *volume {
	plan, err := Parse(text)
	if err != nil || plan.String() != text {
		t.Fatalf("%q is read as %q, %v", text, plan, err)
	}
	return &volume{plan: plan, now: Now{Wall: time.Date(2026, 1, 29, 9, 20, 0, 0, time.UTC)}}
}

// run lets d pass. In each minute the wall clock also jumps by jump(minute).
func (v *volume) run(d time.Duration, jump func(minute int) time.Duration) {
	for minute := range int(d.Minutes()) {
		take, remove := v.Due(v.plan, v.list, v.now)
		for _, name := range take {
			v.seq++
			v.list = append(v.list, Snapshot{Name: name, Seq: v.seq, Time: v.now.Wall})
			v.Took(name, v.now)
			v.taken++
		}
		v.list = slices.DeleteFunc(v.list, func(b Snapshot) bool { return slices.Contains(remove, b.Name) })
		v.now = Now{v.now.Wall.Add(time.Minute + jump(minute)), v.now.Uptime + time.Minute}
	}
}

func steady(int) time.Duration { return 0 }

func (v *volume) want(t *testing.T, want string) {
	t.Helper()
	var names []string
	for _, b := range v.list {
		names = append(names, b.Name)
	}
	if got := strings.Join(names, " "); got != want {
		t.Errorf("the snapshots are %s\nwant %s", got, want)
	}
}

func TestEachPeriodKeepsItsNewest(t *testing.T) {
	v := newVolume(t, "hourly:2,daily:2,weekly:1,monthly:2")
	v.run(35*24*time.Hour, steady)
	v.want(t, "monthly.20260212-092000 monthly.20260301-000000 weekly.20260302-000000 daily.20260304-000000 daily.20260305-000000 "+
		"hourly.20260305-080000 hourly.20260305-090000")
}

func TestJumpingClockNeitherFloodsNorWipes(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, jump := range map[string]func(int) time.Duration{
		"forward":        func(int) time.Duration { return year / 10 },
		"backward":       func(int) time.Duration { return -year / 10 },
		"back and forth": func(minute int) time.Duration { return year * time.Duration(1-minute%2*2) },
	} {
		v := newVolume(t, "hourly:24")
		v.run(30*time.Hour, steady)
		v.taken = 0
		v.run(3*time.Hour, jump)
		if len(v.list) < 24 || len(v.list) > 30 || v.taken < 3 || v.taken > 6 {
			t.Errorf("%s: %d snapshots were taken in three hours, and %d are left", name, v.taken, len(v.list))
		}
	}
}

func TestRestartsNeitherAddNorSkipSnapshots(t *testing.T) {
	v := newVolume(t, "daily:9")
	v.list = []Snapshot{{Name: "daily.20300101-000000", Seq: 1, Time: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}}
	v.seq = 1
	for range 48 {
		v.Schedule, v.now.Uptime = Schedule{}, 0
		v.run(time.Hour, steady)
	}
	v.want(t, "daily.20300101-000000 daily.20260129-092000 daily.20260130-000000 daily.20260131-000000")
}

func TestScheduleLeavesOtherSnapshotsAlone(t *testing.T) {
	v := newVolume(t, "hourly:1")
	v.list = []Snapshot{{Name: "hourly-20250101-000000"}, {Name: "hourly.old"}, {Name: "daily.20250101-000000"}, {Name: "hourly.20250101-000000", Held: true}}
	v.run(3*time.Hour, steady)
	v.want(t, "hourly-20250101-000000 hourly.old daily.20250101-000000 hourly.20250101-000000 hourly.20260129-120000")
}

func TestBadPlansAreRefused(t *testing.T) {
	for _, text := range []string{"hourly", "hourly:0", "hourly:-1", "yearly:1", "daily:1,daily:2", "hourly:400,daily:101", "daily:1,", "daily: 1"} {
		if plan, err := Parse(text); err == nil {
			t.Errorf("%q is read as %q", text, plan)
		}
	}
}

func TestLostSnapshotsExpireButDisplaceNoOthers(t *testing.T) {
	v := newVolume(t, "hourly:4")
	v.run(3*time.Hour, steady)
	for i := range v.list {
		v.list[i].Lost = i > 0
	}
	v.plan[Hourly] = 2
	v.run(time.Minute, steady)
	v.want(t, "hourly.20260129-092000 hourly.20260129-110000 hourly.20260129-120000")
}

// Bug: a server whose clock was 40 days ahead led for some seconds, and the snapshots of all periods were replaced.
func TestRestartsWithAWrongClockRemoveNothing(t *testing.T) {
	const day = 24 * time.Hour
	for _, wrong := range []time.Duration{40 * day, -40 * day, 3650 * day} {
		v := newVolume(t, "daily:2")
		v.run(3*day, steady)
		before := slices.Clone(v.list)
		for _, jump := range []time.Duration{wrong, -wrong} {
			v.Schedule, v.now = Schedule{}, Now{Wall: v.now.Wall.Add(jump)}
			v.run(2*time.Minute, steady)
		}
		if !slices.Equal(v.list[:2], before) {
			t.Errorf("a clock that was off by %v has left %v of %v", wrong, v.list, before)
		}
		v.run(4*day, steady)
		v.want(t, "daily.20260204-000000 daily.20260205-000000")
	}
}

func TestSnapshotThatAppearsIsNewWhateverItsTime(t *testing.T) {
	v := newVolume(t, "daily:2")
	v.Due(v.plan, nil, v.now)
	other := Snapshot{Name: "daily.20251220-092000", Seq: 1, Time: v.now.Wall.AddDate(0, 0, -40)}
	if take, _ := v.Due(v.plan, []Snapshot{other}, v.now); len(take) > 0 {
		t.Errorf("%v follows at once", take)
	}
}

func TestClockThatStaysWrongKeepsTheListBounded(t *testing.T) {
	v := newVolume(t, "hourly:3")
	if v.run(24*time.Hour, func(int) time.Duration { return -24 * time.Hour }); len(v.list) > 9 {
		t.Errorf("%d snapshots are kept", len(v.list))
	}
}

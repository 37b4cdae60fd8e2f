package client

import (
	"strings"
	"testing"
	"time"
)

func TestSnapshotIsFoundByNameNumberAndTime(t *testing.T) {
	now := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	l := VolumeSnapshots{Volume: "vol0", Snapshots: []Snapshot{
		{Name: "week", Seq: 10, Time: now.Add(-7 * 24 * time.Hour)},
		{Name: "hour", Seq: 20, Time: now.Add(-time.Hour)},
		{Name: "minute", Seq: 30, Time: now.Add(-time.Minute)},
	}}
	for at, want := range map[string]string{
		"week": "week", "20": "hour", "29": "hour", "1000": "minute", "-0s": "minute", "-15m": "hour", "-1h": "hour", "-2h": "week", "-7d": "week",
		"2026-01-31T11:00": "hour", "2026-01-31T10:59:59": "week", "2026-01-31": "week", "2026-01-31T12:59:00+01:00": "minute",
	} {
		if b, err := l.Find(at, now); err != nil || b.Name != want {
			t.Errorf("at %s: %q, %v, want %s", at, b.Name, err, want)
		}
	}
	for at, want := range map[string]string{
		"year": "week, hour, minute", "9": "of 9 or earlier", "-8d": "or earlier; those that it has: week", "15 minutes": "want the name", "-x": "want the name", "": "want the name",
	} {
		if b, err := l.Find(at, now); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("at %q: %q, %v, want an error with %q", at, b.Name, err, want)
		}
	}
}

func TestMomentMayBeATimeOfDayOrADate(t *testing.T) {
	zone := time.FixedZone("east", 2*3600)
	now := time.Date(2027, 1, 5, 1, 30, 0, 0, zone)
	for text, want := range map[string]string{"0:05": "2027-01-04T22:05:00Z", "01:05:07": "2027-01-04T23:05:07Z", "23:05Z": "2027-01-04T23:05:00Z", "2027-01-05": "2027-01-04T22:00:00Z"} {
		if m, err := ParseMoment(text, now); err != nil || m.String() != want {
			t.Errorf("%s: got %v, %v; want %s", text, m, err, want)
		}
	}
}

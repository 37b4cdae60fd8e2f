package retention

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestWrongClocksLoseNoBases(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	daily := func(wrong map[int]time.Duration) (list []archive.BaseName) {
		for i := range 40 { // the last base is today's
			at := record.Pos{Seq: record.Seq(i + 1)}
			list = append(list, archive.BaseName{At: at, From: at, Time: now.Add(-time.Duration(39-i)*day + wrong[i]).UnixNano()})
		}
		return list
	}
	for _, c := range []struct {
		name  string
		wrong map[int]time.Duration
		now   time.Time
		left  int
	}{
		{"none", nil, now, 31},
		{"a master a year behind for three days", map[int]time.Duration{20: -365 * day, 21: -365 * day, 22: -365 * day}, now, 31},
		{"a master a year behind where the retention ends", map[int]time.Duration{10: -365 * day}, now, 31},
		{"a master a year ahead for a day", map[int]time.Duration{35: 365 * day}, now, 31},
		{"host and store a year ahead", nil, now.Add(365 * day), 30},
		{"host a year behind", nil, now.Add(-365 * day), 40},
	} {
		if old, kept := (Keep{Age: 30 * day, Count: 2}).split(daily(c.wrong), c.now); len(kept) != c.left || len(old)+len(kept) != 40 {
			t.Errorf("%s: %d bases are left, want %d", c.name, len(kept), c.left)
		}
	}
}

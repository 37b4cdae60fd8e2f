// Package schedule decides when a volume's scheduled snapshots are taken and removed. It is pure.
package schedule

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Period is the interval of a scheduled snapshot: hourly, daily, weekly or monthly.
type Period int

// The periods, shortest first.
const (
	Hourly Period = iota
	Daily
	Weekly
	Monthly
	periods
)

var periodNames = [periods]string{"hourly", "daily", "weekly", "monthly"}

func (p Period) String() string { return periodNames[p] }

// shortest returns the least time between the starts of two periods.
func (p Period) shortest() time.Duration {
	const day = 24 * time.Hour
	return [periods]time.Duration{time.Hour, day, 7 * day, 28 * day}[p]
}

// start returns the beginning of the period that contains t, in UTC. Weeks begin on Monday.
func (p Period) start(t time.Time) time.Time {
	t = t.UTC()
	if p == Monthly {
		return time.Date(t.Year(), t.Month(), 1, 0, 0, 0, 0, time.UTC)
	}
	return t.Truncate(p.shortest()) // also right for weeks, because Go's zero time is the start of a Monday
}

// Plan says how many snapshots of each period are kept. The zero value takes none.
type Plan [periods]int

// KeptMax bounds the total number of snapshots that a Plan keeps, so that a volume's list has space for unscheduled
// ones.
const KeptMax = 500

// Parse reads a plan such as "hourly:24,daily:7". "" and "off" are the zero plan.
func Parse(text string) (Plan, error) {
	var plan Plan
	if text == "" || text == "off" {
		return plan, nil
	}
	sum := 0
	for word := range strings.SplitSeq(text, ",") {
		name, count, _ := strings.Cut(word, ":")
		p := slices.Index(periodNames[:], name)
		n, err := strconv.Atoi(count)
		switch {
		case p < 0:
			return Plan{}, fmt.Errorf("%q is not a period; use hourly, daily, weekly or monthly, as in hourly:24,daily:7, or off", name)
		case err != nil || n < 1 || n > KeptMax-sum:
			return Plan{}, fmt.Errorf("each period needs the number to keep, as in %s:7; together at most %d", name, KeptMax)
		case plan[p] != 0:
			return Plan{}, fmt.Errorf("%s is given twice", name)
		}
		plan[p] = n
		sum += n
	}
	return plan, nil
}

// String returns the text that Parse reads, or "" for the zero plan.
func (plan Plan) String() string {
	var words []string
	for p, n := range plan {
		if n > 0 {
			words = append(words, fmt.Sprintf("%v:%d", Period(p), n))
		}
	}
	return strings.Join(words, ",")
}

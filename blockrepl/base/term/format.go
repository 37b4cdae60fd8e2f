package term

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// Count formats n with a noun: "1 record", "2 records".
func Count(n uint64, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return strconv.FormatUint(n, 10) + " " + what + "s"
}

// HumanDuration rounds d for display: "1.5s", "3m20s", "2h10m", "3d 2h".
func HumanDuration(d time.Duration) string {
	for _, unit := range []struct{ below, step time.Duration }{
		{time.Second, time.Millisecond}, {time.Minute, 100 * time.Millisecond}, {time.Hour, time.Second}, {24 * time.Hour, time.Minute},
	} {
		if rounded := d.Round(unit.step); rounded < unit.below {
			return Duration(rounded).String()
		}
	}
	return units.Uptime(int64(d.Round(time.Hour).Seconds()))
}

// Retention formats a remaining retention time. It rounds coarsely, so that "7 days" still reads the same a
// few minutes later.
func Retention(seconds int64) string {
	const day = 24 * time.Hour
	d := time.Duration(seconds) * time.Second
	switch hours := d.Round(time.Hour); {
	case hours >= 3*day || hours == 2*day:
		return Count(uint64(d.Round(day)/day), "day")
	case hours >= 10*time.Hour:
		return Duration(hours).String()
	case d >= time.Minute:
		return Duration(d.Round(time.Minute)).String()
	}
	return Duration(d).String()
}

// OrNone returns names, or "none" if it is empty.
func OrNone(names string) string { return cmp.Or(names, "none") }

// PrintJSON prints v as indented JSON.
func PrintJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// PrintJSONLine prints v as one line of JSON.
func PrintJSONLine(w io.Writer, v any) error { return json.NewEncoder(w).Encode(v) }

// PrintLines prints each line, up to the first error.
func PrintLines(w io.Writer, lines []string) error {
	for _, line := range lines {
		if _, err := fmt.Fprintln(w, line); err != nil {
			return err
		}
	}
	return nil
}

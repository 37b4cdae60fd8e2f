package units

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Day is 24 hours, whatever the calendar says.
const Day = 24 * time.Hour

// timeUnits maps the names of units to their lengths. A month has 30 days, and a year 365.
var timeUnits = map[string]time.Duration{
	"ms": time.Millisecond,
	"s":  time.Second, "sec": time.Second, "second": time.Second,
	"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
	"d": Day, "day": Day,
	"w": 7 * Day, "wk": 7 * Day, "week": 7 * Day,
	"mo": 30 * Day, "month": 30 * Day,
	"y": 365 * Day, "yr": 365 * Day, "year": 365 * Day,
}

// timePart matches a number with its unit, such as "12h", at the start of a text.
var timePart = regexp.MustCompile(`^(\d*\.?\d+) *([a-z]+) *`)

// ParseDuration parses a time as people type it: 90m, 7D, 1w, 1d12h, "1.5 days". Case does not matter, so m and M
// both mean minutes. Every number needs a unit.
func ParseDuration(text string) (time.Duration, bool) {
	rest := strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), "+")
	sum := 0.0
	for {
		m := timePart.FindStringSubmatch(rest)
		if m == nil {
			return 0, false
		}
		unit, known := timeUnits[m[2]]
		if !known && len(m[2]) > 2 {
			unit, known = timeUnits[strings.TrimSuffix(m[2], "s")]
		}
		n, err := strconv.ParseFloat(m[1], 64)
		sum += n * float64(unit)
		rest = rest[len(m[0]):]
		if !known || err != nil || sum >= math.MaxInt64 {
			return 0, false
		}
		if rest == "" {
			return time.Duration(math.Round(sum)), true
		}
	}
}

// ParseDays is like ParseDuration, but rejects a duration below one second, and accepts "" as 0.
func ParseDays(text string) (time.Duration, bool) {
	if d, ok := ParseDuration(text); ok && d >= time.Second {
		return d, true
	}
	return 0, text == ""
}

// Period formats a duration as a user would type it: "10m", "24h", "7d". Zero is "off".
func Period(d time.Duration) string {
	switch {
	case d == 0:
		return "off"
	case d%Day == 0 && d > Day:
		return strconv.Itoa(int(d/Day)) + "d"
	}
	return Short(d)
}

// Short formats a time without trailing zero units: "10m", not "10m0s".
func Short(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

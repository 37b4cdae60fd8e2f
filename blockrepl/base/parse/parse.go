// Package parse reads durations, lists and the words for "off" and "no limit" as people type them, wherever they type
// them. It imports nothing of ours, so that the client library can use it. Package units reads sizes.
package parse

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

const day = 24 * time.Hour

// timeUnits maps the names of units to their lengths. A month has 30 days, and a year 365.
var timeUnits = map[string]time.Duration{
	"ms": time.Millisecond,
	"s":  time.Second, "sec": time.Second, "second": time.Second,
	"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
	"d": day, "day": day,
	"w": 7 * day, "wk": 7 * day, "week": 7 * day,
	"mo": 30 * day, "month": 30 * day,
	"y": 365 * day, "yr": 365 * day, "year": 365 * day,
}

// timePart matches a number with its unit, such as "12h", at the start of a text.
var timePart = regexp.MustCompile(`^(\d*\.?\d+) *([a-z]+) *`)

var perhapsMonths = regexp.MustCompile(`^[\s+\d.]+M\s*$`)

// Duration parses a time as people type it: 90m, 7D, 1w, 1d12h, "1.5 days", and all that time.ParseDuration takes, so
// the result may be negative. Every number but 0 needs a unit. "6M" is refused, because it may mean months or minutes.
func Duration(text string) (time.Duration, bool) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, true
	}
	if perhapsMonths.MatchString(text) {
		return 0, false
	}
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

var bareM = regexp.MustCompile(`^[\s+]*(\d*\.?\d+) *[mM]\s*$`)

// monthsMax is the largest number that people give in months.
const monthsMax = 24

// CheckKept refuses a time after which data is deleted, if its "m" may mean months.
func CheckKept(text string) error {
	m := bareM.FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	if n, _ := strconv.ParseFloat(m[1], 64); n == 0 || n > monthsMax {
		return nil
	}
	return fmt.Errorf("m may mean minutes or months; type %[1]smin or %[1]smo", m[1])
}

// List splits a list at commas and white space.
func List(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// MeansOff reports whether text is one of the words that turn off a number, a time or a schedule. Where a name is
// expected, only "off" should count, because the other words could be real names.
func MeansOff(text string) bool {
	return slices.Contains([]string{"off", "0", "no", "none", "false", "never", "disabled"}, strings.ToLower(text))
}

// MeansEndless reports whether text asks for no bound, as "unlimited" does. Such a word turns a limit or an interval
// off, but for a retention it means the longest time.
func MeansEndless(text string) bool {
	return slices.Contains([]string{"unlimited", "infinite", "forever"}, strings.ToLower(text))
}

// MeansNoLimit is like MeansEndless, but also accepts "off". It is for bounds where "none" and 0 could as well mean
// that nothing is allowed, or that nothing is kept.
func MeansNoLimit(text string) bool { return MeansEndless(text) || strings.EqualFold(text, "off") }

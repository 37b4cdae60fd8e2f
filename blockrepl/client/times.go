package client

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// FormatTime prints t for people: in this host's time zone, and with its offset, because local times repeat when
// daylight saving ends. ParseTime reads the result on any host.
func FormatTime(t time.Time) string {
	t = t.Local()
	if _, offset := t.Zone(); offset%60 != 0 { // use UTC if the zone's offset has seconds, because the format cannot show them
		t = t.UTC()
	}
	return t.Format("2006-01-02 15:04:05-07:00")
}

// ErrUnclearTime means that a local time names two moments or none, as it does when daylight saving ends or begins.
var ErrUnclearTime = errors.New("unclear time")

// ParseTime parses a date and time such as 2026-01-31T15:04 or "2026-01-31 15:04:05+01:00". Without an offset it is a
// time in zone, and may be followed by UTC or by one of zone's abbreviations.
func ParseTime(text string, zone *time.Location) (time.Time, error) {
	date := text
	clock := ""
	if i := strings.IndexAny(text, "T "); i >= 0 {
		date = text[:i]
		clock = text[i+1:]
	}
	for _, form := range []string{"15:04:05", "15:04"} {
		for _, offset := range []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " Z07"} {
			if t, err := time.Parse(time.DateOnly+" "+form+offset, date+" "+clock); err == nil {
				return t, nil
			}
		}
	}
	clock, name, _ := strings.Cut(clock, " ")
	if name == "UTC" {
		zone = time.UTC
	}
	for _, form := range []string{"15:04:05", "15:04", ""} {
		if shown, err := time.Parse(time.DateOnly+" "+form, date+" "+clock); err == nil {
			return inZone(text, shown, zone, name)
		}
	}
	return time.Time{}, fmt.Errorf("%q: want a time such as 2026-01-31T15:04", text)
}

var timeOfDay = regexp.MustCompile(`^\d\d?:\d\d`)

// IsTimeOfDay reports whether text is meant as a time without a date, such as 15:04.
func IsTimeOfDay(text string) bool { return timeOfDay.MatchString(text) }

// ParseTimeOn is ParseTime in the zone of day. It also takes a time without a date, which means that time on day.
func ParseTimeOn(text string, day time.Time) (time.Time, error) {
	if !IsTimeOfDay(text) {
		return ParseTime(text, day.Location())
	}
	t, err := ParseTime(day.Format(time.DateOnly)+" "+text, day.Location())
	if err != nil {
		return t, err
	}
	return ParseTime(day.In(t.Location()).Format(time.DateOnly)+" "+text, day.Location()) // text may name a zone with another date
}

// inZone interprets the date and time of day in shown, which is given in UTC, as local time in zone. It fails if that
// local time occurs twice or never. name, if not empty, must be the zone's abbreviation at that moment.
func inZone(text string, shown time.Time, zone *time.Location, name string) (time.Time, error) {
	var found []time.Time
	for _, near := range []time.Duration{-offsetMax, 0, offsetMax} {
		offset := offsetAt(shown.Add(near), zone)
		t := shown.Add(-offset).In(zone)
		if is, _ := t.Zone(); offsetAt(t, zone) == offset && (name == "" || name == is) && !slices.ContainsFunc(found, t.Equal) {
			found = append(found, t)
		}
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return time.Time{}, fmt.Errorf("%w: %q comes twice, because the clocks go back; type %s for the first, or %s for the second", ErrUnclearTime, text, exact(found[0]), exact(found[1]))
	case name != "":
		return time.Time{}, fmt.Errorf("%w: %q: the local time zone is not %s then; give the offset, as in 2026-01-31T15:04+01:00", ErrUnclearTime, text, name)
	}
	example := shown.Add(-offsetAt(shown.Add(-offsetMax), zone)).In(zone)
	return time.Time{}, fmt.Errorf("%w: %q does not exist, because the clocks go forward; give a time with its offset, such as %s", ErrUnclearTime, text, exact(example))
}

// offsetMax exceeds the offset of every time zone.
const offsetMax = 24 * time.Hour

func offsetAt(t time.Time, zone *time.Location) time.Duration {
	_, seconds := t.In(zone).Zone()
	return time.Duration(seconds) * time.Second
}

// exact prints t as one word that ParseTime reads.
func exact(t time.Time) string {
	if offsetAt(t, t.Location())%time.Minute != 0 {
		t = t.UTC()
	}
	return t.Format(time.RFC3339)
}

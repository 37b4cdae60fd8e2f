package client

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
)

// ParseSpan parses the two ends of a span of time, in the zone of now. Each is "now", an age such as 2h, a time of day, a
// date, or a date and time; "" gives the zero time. An error begins with the name of the end, "since" or "until".
//
// A date in until includes that day. A time of day in until is the first one after the date or time in since. It is
// today's if since is absent or an age.
func ParseSpan(sinceText, untilText string, now time.Time) (since, until time.Time, err error) {
	if since, err = parsePast("since", sinceText, now); err != nil {
		return since, until, err
	}
	_, isAge := parse.Duration(strings.TrimPrefix(sinceText, "-"))
	date, noDate := time.Parse(time.DateOnly, untilText)
	switch {
	case noDate == nil:
		until = time.Date(date.Year(), date.Month(), date.Day()+1, 0, 0, 0, 0, now.Location())
	case !IsTimeOfDay(untilText):
		until, err = parsePast("until", untilText, now)
	case sinceText == "" || isAge:
		until, err = parseEnd("until", untilText, now)
	default:
		day := since.In(now.Location())
		if until, err = parseEnd("until", untilText, day); err == nil && !until.After(since) {
			until, err = parseEnd("until", untilText, day.AddDate(0, 0, 1))
		}
	}
	if err == nil && untilText != "" && !until.After(since) {
		err = fmt.Errorf("until is read as %s, which is not after the beginning, %s", FormatTime(until), FormatTime(since))
	}
	return since, until, err
}

// parsePast parses the named end of a span. A time of day that is later than now means yesterday.
func parsePast(end, text string, now time.Time) (time.Time, error) {
	switch text {
	case "":
		return time.Time{}, nil
	case "now":
		return now, nil
	}
	if d, ok := parse.Duration(strings.TrimPrefix(text, "-")); ok {
		return now.Add(-d.Abs()), nil
	}
	at, err := parseEnd(end, text, now)
	if IsTimeOfDay(text) && at.After(now) {
		return parseEnd(end, text, now.AddDate(0, 0, -1))
	}
	return at, err
}

// parseEnd parses a date and time, or a time on the given day.
func parseEnd(end, text string, day time.Time) (time.Time, error) {
	at, err := ParseTimeOn(text, day)
	switch {
	case err == nil:
		return at, nil
	case errors.Is(err, ErrUnclearTime):
		return at, fmt.Errorf("%s: %w", end, err)
	}
	return at, fmt.Errorf("%s %.80q: want a time that has passed, such as 2h, or a date and time, such as \"2026-01-31 15:04\"", end, text)
}

package commands

import (
	"errors"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the flags --since and --until. Does: turns them into moments. Goes to: the queries of events and audit.

// parseSince is parsePast for the flag --since.
func parseSince(text string, now time.Time) (time.Time, error) {
	return parsePast("--since", text, now)
}

// parseSpan parses --since and --until. A time of day in --until is the first one after the date or time in --since.
// It is today's if --since is absent or an age.
func parseSpan(sinceText, untilText string, now time.Time) (since, until time.Time, err error) {
	if since, err = parseSince(sinceText, now); err != nil {
		return since, until, err
	}
	_, isAge := parse.Duration(strings.TrimPrefix(sinceText, "-"))
	until, isTimeOfDay := timeOfDay(untilText, now)
	switch {
	case !isTimeOfDay:
		until, err = parsePast("--until", untilText, now)
	case sinceText != "" && !isAge:
		until, _ = timeOfDay(untilText, since.In(now.Location()))
		if !until.After(since) {
			until = until.AddDate(0, 0, 1)
		}
	}
	if err == nil && untilText != "" && !until.After(since) {
		err = term.Usagef("--until is read as %s, which is not after --since, %s", client.FormatTime(until), client.FormatTime(since))
	}
	return since, until, err
}

// parsePast parses a flag's value: a duration before now, a time of day or a date. It returns the zero time for "".
func parsePast(flag, text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if d, ok := parse.Duration(strings.TrimPrefix(text, "-")); ok {
		return now.Add(-d.Abs()), nil
	}
	if t, err := client.ParseTime(text, now.Location()); err == nil {
		return t, nil
	} else if errors.Is(err, client.ErrUnclearTime) {
		return t, term.Usagef("%s: %w", flag, err)
	}
	if at, ok := timeOfDay(text, now); ok {
		if at.After(now) { // a time later than now means yesterday
			at = at.AddDate(0, 0, -1)
		}
		return at, nil
	}
	return time.Time{}, term.Usagef("%s %q: want a time that has passed, such as 2h, or a date and time, such as \"2026-01-31 15:04\"", flag, text)
}

// timeOfDay parses a text such as 15:04 as a time on the given day.
func timeOfDay(text string, day time.Time) (time.Time, bool) {
	for _, form := range []string{"15:04", time.TimeOnly} {
		if t, err := time.Parse(form, text); err == nil {
			y, m, d := day.Date()
			return time.Date(y, m, d, t.Hour(), t.Minute(), t.Second(), 0, day.Location()), true
		}
	}
	return time.Time{}, false
}

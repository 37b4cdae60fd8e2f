package commands

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the flags --since and --until. Does: turns them into moments. Goes to: the queries of events and audit.

// parseSince parses the flag --since.
func parseSince(text string, now time.Time) (time.Time, error) {
	since, _, err := parseSpan(text, "", now)
	return since, err
}

// parseSpan parses --since and --until.
func parseSpan(sinceText, untilText string, now time.Time) (since, until time.Time, err error) {
	if since, until, err = client.ParseSpan(sinceText, untilText, now); err != nil {
		return since, until, term.Usagef("--%w", err)
	}
	return since, until, nil
}

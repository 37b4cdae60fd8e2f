package explain

import (
	"fmt"
	"regexp"
	"strings"
)

var (
	here       = regexp.MustCompile(`\bhere\b`)
	thisServer = regexp.MustCompile(`\b[Tt]his (server|witness)\b`)
	thisCopy   = regexp.MustCompile(`\bthis asynchronous copy\b`)
)

// template adapts a template to the reader's location. For a reader on another server it replaces "this
// server" and "here" with the server's name. Templates with neither start with {at} or {on}, which expand to
// the name there and to nothing locally. Values substituted later are not rewritten.
func (s Speaker) template(text string) string {
	at := ""
	on := ""
	if s.Away {
		id := s.Self.String()
		text = thisServer.ReplaceAllString(text, "server "+id)
		text = thisCopy.ReplaceAllString(text, "the asynchronous copy "+id)
		text = here.ReplaceAllString(text, "on "+id)
		at = id + ": "
		on = "on " + id + ": "
	}
	return strings.ReplaceAll(strings.ReplaceAll(text, "{at}", at), "{on}", on)
}

// Text formats the caller's template with the same adaptation to the reader's location as this package's own.
func (s Speaker) Text(format string, args ...any) string {
	return fmt.Sprintf(s.template(format), args...)
}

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

// template adapts a message template to the server on which the operator reads it. If s.Away is set, it replaces "this
// server" and "here" with the name of s.Self. A template with neither phrase starts with {at} or {on}, which expand to
// that name if s.Away is set, and to nothing otherwise. Values that are substituted later are not rewritten.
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

// Text is like fmt.Sprintf. If s.Away is set, it first replaces "this server" and "here" in format with the server's
// name, as in this package's own messages.
func (s Speaker) Text(format string, args ...any) string {
	return fmt.Sprintf(s.template(format), args...)
}

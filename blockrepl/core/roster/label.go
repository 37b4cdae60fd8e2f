package roster

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The keys of Settings that describe one volume. They change nothing in its behaviour, and a clone does not
// inherit them. Their values are percent-encoded.
const (
	KeyLabel  = "label"  // what the volume is for, such as the namespace and name of a Kubernetes claim
	KeyOrigin = "origin" // a note by which the program that created the volume recognizes its request
)

// KeyClaim is the key of a note from which an orchestrator's driver rebuilds its objects for the volume. The servers do
// not interpret it. It reaches the archive, restored volumes and standbys, but no clone.
const KeyClaim = "claim"

// ClaimMax bounds the value of KeyClaim, in bytes.
const ClaimMax = 512

// ValidClaim reports whether text can be the value of KeyClaim. It is stored as it is, so it must be one word of
// printable ASCII that Apply does not take for a removal.
func ValidClaim(text string) bool {
	return len(text) <= ClaimMax && !strings.HasSuffix(text, "=") && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

// WithClaim sets KeyClaim. It removes the key if text is empty or invalid.
func (s Settings) WithClaim(text string) Settings {
	if !ValidClaim(text) {
		text = ""
	}
	return s.With(KeyClaim, text)
}

// The bounds of a label and an origin, in bytes. Encoded, both together take less than a quarter of SettingsMax.
const (
	LabelMax  = 128
	OriginMax = 32
)

// CheckText returns an error unless text can be the value of KeyLabel or KeyOrigin. Terminals display such a text, so
// it has no control characters.
func CheckText(key, text string) error {
	limit := LabelMax
	if key == KeyOrigin {
		limit = OriginMax
	}
	switch {
	case len(text) > limit:
		return fmt.Errorf("%s of %d bytes: want at most %d", key, len(text), limit)
	case !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }):
		return fmt.Errorf("%s %q: want printable text on one line", key, text)
	}
	return nil
}

// WithText is like With for a value that CheckText has accepted.
func (s Settings) WithText(key, text string) Settings { return s.With(key, url.QueryEscape(text)) }

// Text returns the value that WithText has set, or "" if it is absent or invalid.
func (s Settings) Text(key string) string {
	text, err := url.QueryUnescape(s.Get(key))
	if err != nil || CheckText(key, text) != nil {
		return ""
	}
	return text
}

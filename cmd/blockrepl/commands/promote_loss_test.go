package commands

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A script adds --accept-loss if missing_seconds is below its limit.
func TestLossOfUnknownAgeExceedsAnyLimit(t *testing.T) {
	const year = 365 * 24 * 60 * 60
	r := client.PromoteReport{MissingSeconds: client.UnknownSeconds}
	if text := missingText(&r); r.MissingSeconds < year || !strings.HasPrefix(text, "writes of any age") {
		t.Errorf("got %.0f seconds and %q, want more than a year, and no period in the text", r.MissingSeconds, text)
	}
}

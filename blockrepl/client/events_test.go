package client

import (
	"os"
	"regexp"
	"slices"
	"testing"
)

// A hook could not select came-back-empty, because EventKinds lacked it.
func TestEventKindsListsEveryKind(t *testing.T) {
	source, err := os.ReadFile("events.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := regexp.MustCompile(`EventKind = "(.+?)"`).FindAllSubmatch(source, -1)
	if got, want := len(EventKinds), len(declared); got != want {
		t.Errorf("%d kinds are listed, want %d", got, want)
	}
	for _, match := range declared {
		if kind := EventKind(match[1]); !slices.Contains(EventKinds, kind) {
			t.Errorf("EventKinds lacks %s", kind)
		}
	}
}

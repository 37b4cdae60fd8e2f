package client

import (
	"slices"
	"strings"
	"testing"
)

func TestNamesSortInNaturalOrder(t *testing.T) {
	want := strings.Fields("a a1 a2 a02b a10 a10b a11 b vol vol-1 vol-1-9 vol-1-10 vol0")
	got := slices.Sorted(slices.Values(want))
	slices.SortStableFunc(got, ByNumber)
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

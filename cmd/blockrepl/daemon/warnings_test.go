package daemon

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestStartLeavesAHungCheckOfSpaceBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		repaired := make(chan struct{})
		find := func() []string { <-repaired; return []string{"too small"} }
		if got := warningsInTime(find); len(got) != 1 || !strings.Contains(got[0], "not checked") {
			t.Errorf("during the hang: got %q, want a warning that the check is late", got)
		}
		close(repaired)
		if got := warningsInTime(find); len(got) != 1 || got[0] != "too small" {
			t.Errorf("after the hang: got %q, want the check's warning", got)
		}
	})
}

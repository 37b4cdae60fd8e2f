package lifecycle

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
)

// Bug: a removal that had stopped the volume was reported as refused if a restore overtook it.
func TestOvertakenChangeHasAnUnknownOutcome(t *testing.T) {
	err := unfinished("removal", dirsync.ErrOvertaken)
	if got := client.OutcomeOf(err); got != client.OutcomeUnknown || !errors.Is(err, dirsync.ErrOvertaken) {
		t.Errorf("got %v, which is %s, want unknown", err, got)
	}
}

package volumeops

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

func TestPatchThatFailsHalfwayIsNoRefusal(t *testing.T) {
	succeeds := edit{"size", func(bool) error { return nil }}
	failsLate := edit{"name", func(dryRun bool) error {
		if dryRun {
			return nil
		}
		return operation.FailureOf(server.ErrExists)
	}}
	for want, edits := range map[string][]edit{client.CodeIncomplete: {succeeds, failsLate}, client.CodeRefused: {failsLate, succeeds}} {
		if _, got := operation.Classify(applyEdits(edits, false)); got.Code != want {
			t.Errorf("got %+v, want %s", got, want)
		}
	}
}

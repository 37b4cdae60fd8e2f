package volumeops

import (
	"io"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Bug: an unexplained failure got the cause "state", which promises that nothing has changed.
func TestUnclassifiedFailureOfAnImportIsNoRefusal(t *testing.T) {
	for want, err := range map[client.Cause]error{
		client.CauseUnclassified: operation.FailureOf(io.ErrShortWrite),
		client.CauseState:        &client.CommandError{Text: "from 0.5.0", Code: client.CodeRefused},
	} {
		if got := client.CauseOf(importFailure(err)); got != want {
			t.Errorf("%v: got the cause %q, want %q", err, got, want)
		}
	}
}

package volumeops

import (
	"io"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Bug: an unexplained failure got the cause "state", which promises that nothing has changed.
func TestUnclassifiedFailureOfAnImportIsNoRefusal(t *testing.T) {
	if got := client.CauseOf(importFailure(operation.FailureOf(io.ErrShortWrite))); got != client.CauseUnclassified {
		t.Errorf("got the cause %q, want %q", got, client.CauseUnclassified)
	}
}

package volumeops

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestCloneThatLeavesAPartialVolumeIsNotRefused(t *testing.T) {
	failed := &client.CloneError{Partial: "copy.partial", Err: &client.CommandError{Text: "the name is taken", Code: client.CodeRefused}}
	if got := client.OutcomeOf(failureOfClone(failed)); got != client.OutcomeIncomplete {
		t.Errorf("the outcome is %s", got)
	}
}

package fault

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Loss returns the refusal of a request that would delete more than its sender has accepted. what is a noun phrase.
func Loss(what string) error {
	err := WithFlagAdvice(fmt.Errorf("refused: this would delete %s", what), "if nobody needs that, add --accept-loss")
	return Kind{Cause: client.CauseNeedsOverride, Loss: what}.Wrap(err)
}

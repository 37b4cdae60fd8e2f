package servertest

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// WantCause returns a function that checks that a request was refused with this cause.
func (c *Cluster) WantCause(want client.Cause) func(any, error) {
	return func(_ any, err error) {
		c.T.Helper()
		if got := client.CauseOf(err); got != want || !client.IsRefusal(err) {
			c.T.Errorf("got %v with the cause %q, want a refusal with %q", err, got, want)
		}
	}
}

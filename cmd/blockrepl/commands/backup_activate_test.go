package commands

import (
	"flag"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

// Status 3 promises that no volume is active, and that the site lacks none.
func TestActivationIsARefusalOnlyIfNothingCanHaveChanged(t *testing.T) {
	c := cli.NewContext(cli.NewApp(), flag.NewFlagSet("activate", flag.ContinueOnError), nil)
	failed := func(outcome client.Outcome) client.Activation {
		return client.Activation{Failure: "why", Outcome: outcome}
	}
	for _, test := range []struct {
		volumes []client.Activation
		status  int
		code    string
	}{
		{[]client.Activation{failed(client.OutcomeRefused), {Already: true}}, term.ExitRefused, client.CodeRefused},
		{[]client.Activation{failed(client.OutcomeRefused), {}}, term.ExitError, client.CodeIncomplete},
		{[]client.Activation{failed(client.OutcomeIncomplete), {Already: true}}, term.ExitError, client.CodeIncomplete},
		{[]client.Activation{failed(client.OutcomeRefused), failed(client.OutcomeUnknown)}, term.ExitError, client.CodeTimeout},
	} {
		err := activationFailure(c, &client.ActivateReport{Volumes: test.volumes})
		if err == nil || asFailure(err).Code != test.status || codeOf(err) != test.code {
			t.Errorf("%+v: got %v, want status %d and code %s", test.volumes, err, test.status, test.code)
		}
	}
}

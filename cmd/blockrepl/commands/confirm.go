package commands

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/urfave/cli/v2"
)

// confirm asks the user the question, and fails unless the answer is name. --yes and --dry-run skip the question.
// Without them, confirm fails if there is no terminal.
func confirm(c *cli.Context, question, name string) error {
	if c.Bool("yes") || c.Bool("dry-run") {
		return nil
	}
	if !term.IsTerminal(c.App.Reader) {
		return term.Usagef("%s: nobody can be asked here, because there is no terminal; add --yes", commandName(c))
	}
	q := term.NewPrompt(c.App.Reader, c.App.ErrWriter)
	answer := q.Ask(question, func(string) error { return nil })
	if q.Err == nil && answer != name {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s: %q is not %q; nothing was changed", commandName(c), answer, name)}
	}
	return q.Err
}

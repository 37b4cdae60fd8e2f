package commands

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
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

// asks reports whether confirm lets a person answer its question.
func asks(c *cli.Context) bool {
	return !c.Bool("yes") && !c.Bool("dry-run") && term.IsTerminal(c.App.Reader)
}

func acceptLossFlag(what string) cli.Flag {
	return &cli.BoolFlag{Name: "accept-loss", Usage: "continue although that deletes " + what}
}

// acceptingLoss runs a command that the server refuses if it would delete more than the user has accepted. On a terminal
// the user can then accept that loss by typing name.
func acceptingLoss(c *cli.Context, name string, run func(acceptLoss bool) error) error {
	err := run(c.Bool("accept-loss"))
	loss := client.LossOf(err)
	if loss == "" || c.Bool("json") {
		return err
	}
	warn(c.App.ErrWriter, "this deletes "+loss)
	if !asks(c) {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s: refused because of that loss; nothing was changed", commandName(c)), Next: "if nobody needs that, add --accept-loss"}
	}
	if err := confirm(c, fmt.Sprintf("Type %q to continue:", name), name); err != nil {
		return err
	}
	return run(true)
}

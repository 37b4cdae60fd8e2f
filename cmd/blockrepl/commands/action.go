package commands

import (
	"context"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// Comes from: the tree of commands. Does: the steps with which most commands begin and end. Goes to: the command.

// arguments says how many positional arguments a command takes, from least to most. A usage error quotes names, such as
// "VOLUME and SIZE".
type arguments struct {
	least, most int
	names       string
}

// exactly describes a command that takes exactly one argument for each of the names.
func exactly(names ...string) arguments {
	return arguments{len(names), len(names), strings.Join(names, " and ")}
}

var (
	noArguments    = exactly()
	oneVolume      = exactly("VOLUME")
	optionalVolume = arguments{0, 1, "at most one VOLUME"}
	anyArguments   = arguments{most: math.MaxInt}
)

// localAction returns a command's action, which checks the number of arguments and then calls do.
func localAction(args arguments, do cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := cmdline.CheckArgs(c, args.least, args.most, args.names); err != nil {
			return err
		}
		return do(c)
	}
}

// adminAction returns the action of a command that talks to a server. The action checks the number of arguments, and
// calls do with a client of the server's admin API.
func adminAction(args arguments, do func(*cli.Context, *client.Client) error) cli.ActionFunc {
	return localAction(args, func(c *cli.Context) error {
		a, err := newAdmin(c)
		if err != nil {
			return err
		}
		return do(c, a)
	})
}

// queryAction is like adminAction, but also passes do a context that ends after --timeout, so that all requests of the
// command share one deadline.
func queryAction(args arguments, do func(context.Context, *cli.Context, *client.Client) error) cli.ActionFunc {
	return adminAction(args, func(c *cli.Context, a *client.Client) error {
		ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
		defer cancel()
		return do(ctx, c, a)
	})
}

// untilTimeout returns a context that ends at an interrupt, or after --timeout.
func untilTimeout(c *cli.Context) (context.Context, context.CancelFunc) {
	ctx, stop := interruptible(c)
	ctx, cancel := context.WithTimeout(ctx, c.Duration("timeout"))
	return ctx, func() {
		cancel()
		stop()
	}
}

// output prints a command's report: as JSON if --json is set, and otherwise as text by calling show.
func output(c *cli.Context, report any, show func(io.Writer)) error {
	if c.Bool("json") {
		return term.PrintJSON(c.App.Writer, report)
	}
	show(c.App.Writer)
	return nil
}

// unhealthyIf ends a command with ExitUnhealthy if trouble is set. It prints nothing, because the command's output has
// named the trouble.
func unhealthyIf(trouble bool) error {
	if trouble {
		return term.QuietExit(term.ExitUnhealthy)
	}
	return nil
}

// warn prints each text that is not empty as a warning.
func warn(w io.Writer, texts ...string) {
	for _, text := range texts {
		if text != "" {
			fmt.Fprintln(w, "warning: "+text)
		}
	}
}

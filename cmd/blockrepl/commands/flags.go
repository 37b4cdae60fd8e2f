package commands

import (
	"slices"

	"github.com/urfave/cli/v2"
)

// The flags that several commands share. A flag means the same in every command.

func dryRunFlag() cli.Flag {
	return &cli.BoolFlag{Name: "dry-run", Aliases: []string{"n"}, Usage: "run the checks and print the outcome, but change nothing"}
}

func jsonFlag() cli.Flag {
	return &cli.BoolFlag{Name: "json", Usage: "print JSON for machines, also for an error; its shape is stable"}
}

func yesFlag() cli.Flag {
	return &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask"}
}

func ignoreSpaceFlag() cli.Flag {
	return &cli.BoolFlag{Name: "ignore-space", Usage: "continue although a disk lacks space for all that may be written"}
}

func noMajorityFlag() cli.Flag {
	return &cli.BoolFlag{Name: "no-majority", Usage: "continue although too few servers answer"}
}

func disconnectFlag() cli.Flag {
	return &cli.BoolFlag{Name: "disconnect", Usage: "continue although clients are attached, and cut them off"}
}

// forced returns the Force of a request, which overrides all of its checks. flags are those of the single checks.
// Servers of 0.3.0 know only Force.
func forced(c *cli.Context, flags ...string) bool {
	return c.Bool("force") || !slices.ContainsFunc(flags, func(name string) bool { return !c.Bool(name) })
}

// would returns the second text in a dry run, and otherwise the first.
func would(c *cli.Context, done, planned string) string {
	if c.Bool("dry-run") {
		return planned
	}
	return done
}

// only reports whether flag is given without Force, which forced has decided. The request then carries it alone.
func only(c *cli.Context, flag string, force bool) bool { return c.Bool(flag) && !force }

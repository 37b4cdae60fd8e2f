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

// forced returns the value for a request's Force field, which overrides all of the server's checks. It is true if
// --force is given, or all of the named flags, each of which overrides one check. Servers of 0.3.0 understand only
// Force.
func forced(c *cli.Context, flags ...string) bool {
	return c.Bool("force") || !slices.ContainsFunc(flags, func(name string) bool { return !c.Bool(name) })
}

// would chooses the wording of a message: planned in a dry run, and otherwise done.
func would(c *cli.Context, done, planned string) string {
	if c.Bool("dry-run") {
		return planned
	}
	return done
}

// only returns the value for the request field that overrides a single check: true if that check's flag is given and
// force is false. With force, the request's Force field already covers the check.
func only(c *cli.Context, flag string, force bool) bool { return c.Bool(flag) && !force }

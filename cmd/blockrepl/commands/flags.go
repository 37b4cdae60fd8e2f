package commands

import (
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

// would chooses the wording of a message: planned in a dry run, and otherwise done.
func would(c *cli.Context, done, planned string) string {
	if c.Bool("dry-run") {
		return planned
	}
	return done
}

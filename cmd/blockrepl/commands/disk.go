package commands

import (
	"strings"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func diskCommand() *cli.Command {
	commands := []*cli.Command{diskListCommand(), diskDrainCommand(), diskUndrainCommand()}
	var names []string
	for _, c := range commands {
		names = append(names, c.Name)
	}
	return &cli.Command{
		Name:      "disk",
		Usage:     "manage the disks of the servers",
		UsageText: "blockrepl disk " + strings.Join(names, "|") + " [options]",
		Description: `Any server of the cluster accepts these commands.

EXAMPLES:
   blockrepl disk list
   blockrepl disk drain c/nvme2
` + volumeExits,
		Subcommands: commands,
		Action: func(c *cli.Context) error {
			if c.NArg() > 0 {
				return term.Usagef("disk: no command %q%s", c.Args().First(), term.DidYouMean(c.Args().First(), names))
			}
			return term.Usagef("disk: name a command: %s; see `blockrepl disk --help`", strings.Join(names, ", "))
		},
	}
}

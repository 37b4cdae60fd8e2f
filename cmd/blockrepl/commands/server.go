package commands

import (
	"strings"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func serverCommand() *cli.Command {
	commands := []*cli.Command{serverListCommand(), serverDrainCommand(), serverUndrainCommand()}
	var names []string
	for _, c := range commands {
		names = append(names, c.Name)
	}
	return &cli.Command{
		Name:      "server",
		Usage:     "manage the servers of the cluster",
		UsageText: "blockrepl server " + strings.Join(names, "|") + " [options]",
		Description: `Any server of the cluster accepts these commands. To run a server, see "blockrepl serve".

EXAMPLES:
   blockrepl server list
   blockrepl server drain c
` + volumeExits,
		Subcommands: commands,
		Action: func(c *cli.Context) error {
			if c.NArg() > 0 {
				return term.Usagef("server: no command %q%s", c.Args().First(), term.DidYouMean(c.Args().First(), names))
			}
			return term.Usagef("server: name a command: %s; see `blockrepl server --help`", strings.Join(names, ", "))
		},
	}
}

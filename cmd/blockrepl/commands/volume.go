package commands

import (
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func volumeCommand() *cli.Command {
	return &cli.Command{
		Name:      "volume",
		Usage:     "create, clone, list, rename, remove and restore volumes",
		UsageText: "blockrepl volume create|clone|list|rename|remove|restore [VOLUME] [options]",
		Description: `Volumes come and go while the servers run; no file has to name them. A [[volume]] table
of a configuration makes one as well, when its servers start or reload.

EXAMPLES:
   blockrepl volume create vol1 10GiB
   blockrepl volume clone vol0@monday test
   blockrepl volume list
   blockrepl volume rename vol1 db
   blockrepl volume remove vol1
   blockrepl volume restore vol1

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused   6 the server does not answer`,
		Subcommands: []*cli.Command{volumeCreateCommand(), volumeCloneCommand(), volumeListCommand(), ofVolume(volumeRenameCommand()), ofVolume(volumeRemoveCommand()), volumeRestoreCommand()},
		Action: func(c *cli.Context) error {
			if c.NArg() > 0 {
				return term.Usagef("volume: no command %q%s", c.Args().First(), term.DidYouMean(c.Args().First(), []string{"create", "clone", "list", "rename", "remove", "restore"}))
			}
			return term.Usagef("volume: wants create, clone, list, rename, remove or restore; see `blockrepl volume --help`")
		},
	}
}

const volumeExits = `
EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused, the message says why
   6 the server does not answer`

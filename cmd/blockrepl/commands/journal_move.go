package commands

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/journaltool"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip journal move: it opens the real files of a stopped server
	register("journal", 70, journalMoveCommand)
}

func journalMoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "move",
		Usage:     "move a stopped server's journal to another disk",
		UsageText: "blockrepl journal move DATA DIR [--json]",
		Description: `Copies the journal of a stopped server into the empty directory DIR, switches to the copy,
and removes the original. Then set journal = "DIR" in the configuration: until then the
server does not start. With DATA/journal as DIR the journal moves back.

The key journal is also the default for the journals of [[disk]] tables. This command moves those
that lie in the former directory, and the server moves the others when it starts.

If the command is interrupted, nothing is lost: type it again. Run it as the user that the
server runs as.

EXAMPLES:
   install -d -o blockrepl -m 750 /mnt/nvme/journal
   runuser -u blockrepl -g disk -- blockrepl journal move /var/lib/blockrepl /mnt/nvme/journal

EXIT STATUS:
   0 done   1 an error, or the server runs   2 wrong usage, or another user`,
		Flags:  []cli.Flag{jsonFlag(), dryRunFlag()},
		Action: localAction(exactly("DATA", "DIR"), journalMove),
	}
}

func journalMove(c *cli.Context) error {
	if c.Args().Get(1) == "" {
		return term.Usagef("journal move: DIR is empty: name a directory")
	}
	r, err := journaltool.Move(c.Context, c.Args().Get(0), c.Args().Get(1), c.Bool("dry-run"))
	if err != nil {
		return err
	}
	if c.Bool("json") {
		return term.PrintJSON(c.App.Writer, r)
	}
	term.PrintLines(c.App.Writer, r.Left)
	if c.Bool("dry-run") {
		_, err = fmt.Fprintf(c.App.Writer, "the journal would move to %s; %s would be copied\n", r.Dir, units.Bytes(r.Bytes))
		return err
	}
	next := "remove the key journal from the configuration"
	if r.Journal != "" {
		next = fmt.Sprintf("set journal = %q in the configuration; under systemd add RequiresMountsFor= and ReadWritePaths= for it with `systemctl edit blockrepl`", r.Dir)
	}
	_, err = fmt.Fprintf(c.App.Writer, "the journal is in %s; %s were copied\nnext: %s\n", r.Dir, units.Bytes(r.Bytes), next)
	return err
}

package commands

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

const moveExits = `
EXIT STATUS:
   0 done   1 an error   3 refused, or a volume cannot move; the message says why
   6 the server does not answer`

func init() {
	register("server", 50, serverDrainCommand)
	register("server", 60, serverUndrainCommand)
}

func serverDrainCommand() *cli.Command {
	return &cli.Command{
		Name:      "drain",
		Usage:     "move all volumes off a server",
		UsageText: "blockrepl server drain SERVER [--dry-run] [--no-wait] [--admin ADDR] [--json]",
		Description: `Empties SERVER while its volumes stay in use. It hands over the volumes that it leads at once.
Then other servers replace its copies and witnesses, a few at a time. A copy leaves only when
its replacement is in sync, and its data is deleted seven days later. Removed volumes that can
still be restored do not move; the command names them. The shares of SERVER's gateway move to
other gateways, and the command waits for those too.

The servers carry on if you interrupt the command; repeat it to watch again. SERVER accepts no
volumes, even after a restart, until you type "blockrepl server undrain". A restart or an
upgrade needs no drain.

EXAMPLES:
   blockrepl server drain c --dry-run
   blockrepl server drain c
` + moveExits,
		Flags:  adminFlags(dryRunFlag(), noWaitFlag()),
		Action: adminAction(exactly("SERVER"), drainServer),
	}
}

func serverUndrainCommand() *cli.Command {
	return &cli.Command{
		Name:      "undrain",
		Usage:     "stop a drain, and allow volumes on the server again",
		UsageText: "blockrepl server undrain SERVER [--admin ADDR] [--json]",
		Description: `Cancels the unfinished moves off SERVER. Volumes that have left do not return by themselves;
"blockrepl server balance --move-copies" fills the server again.

EXAMPLES:
   blockrepl server undrain c

EXIT STATUS:
   0 done   1 an error   3 refused, the message says why   6 the server does not answer`,
		Flags:  adminFlags(dryRunFlag()),
		Action: adminAction(exactly("SERVER"), drainServer),
	}
}

func drainServer(c *cli.Context, a *client.Client) error {
	undo := c.Command.Name == "undrain"
	q := client.DrainRequest{Server: c.Args().First(), DryRun: c.Bool("dry-run"), Undo: undo}
	r, err := askOnce(c, a.Drain, q)
	switch {
	case err != nil:
		return err
	case q.DryRun && !undo:
		if len(r.Removed) > 0 && !c.Bool("json") {
			fmt.Fprintf(c.App.Writer, "%s keeps %s; a drain does not move those\n", q.Server, removedText(r.Removed))
		}
		return printPlan(c, &r)
	case undo:
		return conclude(c, r, q.Server+would(c, " accepts", " would accept")+" volumes again", nil)
	case c.Bool("no-wait"):
		return conclude(c, r, q.Server+" is being drained; to watch: "+finding.Run("server drain", q.Server).Text, nil)
	}
	r, err = followMoves(c, a, q.Server, func(*client.CopyMove) bool { return true })
	if err == nil {
		r.Removed, err = removedOn(c, a, q.Server)
		err = afterChange(err)
	}
	text := q.Server + " holds nothing: retire it, or stop it"
	if len(r.Removed) > 0 {
		text = fmt.Sprintf("%s serves no volume, but keeps %s\nnext: leave it running until then; or restore them (blockrepl volume undelete %[3]s) and repeat the drain; "+
			"or delete them for good (blockrepl volume remove %[3]s)", q.Server, removedText(r.Removed), r.Removed[0].Name)
	}
	return conclude(c, r, text, err)
}

// removedOn returns the removed volumes that a server still keeps and that can be undeleted. It asks that server
// itself, because any other server omits a slow peer from its list.
func removedOn(c *cli.Context, a *client.Client, server string) ([]client.KeptVolume, error) {
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	list, err := atServer(a, server, a.UUID).Volumes(ctx)
	return list.RemovedOn(server), err
}

// removedText names the first of the removed volumes, and says for how long they can be undeleted.
func removedText(list []client.KeptVolume) string {
	var names []string
	var longest int64
	for _, k := range list {
		names = append(names, k.Name)
		longest = max(longest, k.KeptSeconds)
	}
	return fmt.Sprintf("removed volumes that can be restored for up to %s: %s", term.Retention(longest), someOf(names))
}

// someOf lists the first names, and counts the rest.
func someOf(names []string) string {
	const shown = 12
	return units.Some(names, shown)
}

package commands

import (
	"fmt"
	"io"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 60, volumeRenameCommand) }

func volumeRenameCommand() *cli.Command {
	return &cli.Command{
		Name:      "rename",
		Usage:     "give a volume another name",
		UsageText: "blockrepl volume rename VOLUME NAME [--no-majority]",
		Description: `Renames VOLUME to NAME. A server that is away follows when it is back. Attached clients notice
nothing: the old name keeps working for them, also when they reconnect. The name is free once
they detach, or ten minutes after a client was cut off and did not come back.

If two volumes have one name, "blockrepl status" shows how to tell them apart: vol1~1a2b3c4d.

Afterwards change the name wherever it is used: its [[volume]] table, the clients' permissions in
[nbd_tls], mount units and alerts.

EXAMPLES:
   blockrepl volume rename vol1 db
` + volumeExits,
		Flags: adminFlags(keepSharesFlag(), noMajorityFlag(), dryRunFlag()),
		Action: adminAction(exactly("VOLUME", "NAME"), func(c *cli.Context, a *client.Client) error {
			name := c.Args().First()
			to := c.Args().Get(1)
			if err := checkNewVolume(to); err != nil {
				return term.Usagef("volume rename: %w", err)
			}
			return command(c, a.Rename, name, client.RenameRequest{To: to, KeepShares: c.Bool("keep-shares"), DryRun: c.Bool("dry-run"), NoMajority: c.Bool("no-majority")}, func(w io.Writer, r *client.RenameReport) {
				fmt.Fprintf(w, would(c, "%s is called %s now", "%s would be called %s"), name, to)
				if slices.Contains(r.OldNames, name) {
					fmt.Fprintf(w, "; its clients can continue using %s until they detach", name)
				}
				fmt.Fprintln(w)
			})
		}),
	}
}

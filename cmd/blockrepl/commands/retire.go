package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("server", 70, retireCommand) }

func retireCommand() *cli.Command {
	return &cli.Command{
		Name:      "retire",
		Usage:     "take a server out of the cluster",
		UsageText: "blockrepl server retire SERVER [--no-majority] [--accept-loss] [--admin ADDR | --host HOST]",
		Description: `Takes a server out of the cluster, on all servers. No file needs an edit: a [[server]] table
does not bring it back. First take it out of its volumes with "blockrepl server drain", or
with "blockrepl server heal" if it is dead. Its data stays on its disks, and you can invite it
again.

A majority of the servers must answer; if the others are gone for good, add --no-majority.
If SERVER has a copy of an unreachable volume, or the last copy of a removed one,
--accept-loss gives that copy up.

EXAMPLES:
   blockrepl server retire d

EXIT STATUS:
   0 done   1 an error   3 refused, the message says why   6 the server does not answer`,
		Flags: adminFlags(noMajorityFlag(), dryRunFlag(),
			&cli.BoolFlag{Name: "accept-loss", Usage: "give up the copies of unreachable and removed volumes on SERVER"}),
		Action: adminAction(exactly("SERVER"), func(c *cli.Context, a *client.Client) error {
			q := client.RetireRequest{Server: c.Args().First(), DryRun: c.Bool("dry-run"), NoMajority: c.Bool("no-majority"), AcceptLoss: c.Bool("accept-loss")}
			return clusterCommand(c, a.Retire, q, func(w io.Writer, r *client.RetireReport) {
				fmt.Fprintf(w, "server %s %s\n", r.Server, would(c, "is out of the cluster; stop blockrepl on its host", "would be retired"))
				warn(w, r.Warning)
			})
		}),
	}
}

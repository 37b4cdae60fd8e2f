package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 150, resolveCommand) }

func resolveCommand() *cli.Command {
	return &cli.Command{
		Name:      "resolve",
		Usage:     "end a split brain by keeping one side",
		UsageText: "blockrepl volume resolve VOLUME --winner SERVER [--accept-loss] [--disconnect] [--admin ADDR]",
		Description: `Two masters of VOLUME both took writes, after a promotion with --accept-loss or a wrong
--old-master-dead. Nobody can merge disks, so you must choose one side. The server that you
ask, named again by --winner, keeps its records and becomes the master. The others set their
diverged records aside and follow it; "blockrepl journal list" shows these quarantines.

Stop the clients first: unmount and detach. SERVER refuses while clients are attached on a side
that is given up, since what they wrote there would vanish below their file systems; --disconnect
overrides this, and bars those clients; see "blockrepl volume admit". Then compare both sides:
run "blockrepl status" and "blockrepl journal list" on each.

SERVER also refuses while so many other servers of its side are away that they may have continued
without SERVER, and if the other side has, or may have, a snapshot that SERVER lacks. Start the
absent servers, or add --accept-loss to give up those writes and snapshots.

EXAMPLES:
   blockrepl volume resolve vol0 --winner b --admin 127.0.0.1:10821

EXIT STATUS:
   0 done   1 an error   2 --winner is missing   3 refused   6 the server does not answer`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "winner", Usage: "the `SERVER` whose side is kept"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "give up the other side's snapshots, and writes that only absent servers may hold"},
			disconnectFlag(), dryRunFlag(),
		),
		Action: adminAction(oneVolume, resolve),
	}
}

func resolve(c *cli.Context, a *client.Client) error {
	keep := c.String("winner")
	if keep == "" {
		return term.Usagef("volume resolve: choose the side to keep with --winner SERVER")
	}
	return command(c, a.Resolve, c.Args().First(), client.ResolveRequest{Keep: keep, DryRun: c.Bool("dry-run"), AcceptLoss: c.Bool("accept-loss"), Disconnect: c.Bool("disconnect")}, func(w io.Writer, r *client.PromoteReport) {
		fmt.Fprintf(w, would(c, "%s keeps the side of %s; the others set theirs aside and follow it\n", "%s would keep the side of %s; the others would set theirs aside\n"), c.Args().First(), keep)
		showInSync(w, r.InSync, r.Warning)
	})
}

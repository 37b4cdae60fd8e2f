package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip volume admit: a barred client of a fleet sends its request; TestDisplacedNameIsBarredUntilItIsAdmitted types it
	register("volume", 160, volumeAdmitCommand)
}

func volumeAdmitCommand() *cli.Command {
	return &cli.Command{
		Name:      "admit",
		Usage:     "let a client write again that a takeover has barred",
		UsageText: "blockrepl volume admit VOLUME CLIENT [--dry-run] [--admin ADDR]",
		Description: `A takeover, or a command with --disconnect, bars the name of the client that it cuts off. The
servers cannot tell whether a client without token= in its export name is newly started, or is
the old one that reconnects. This command lifts the bar.

Stop the old VM or device first. If it still runs, it reconnects and overwrites newer data.
A client that connects with a new, higher token= does not need this command.

If the previous volume of this name was removed while it had no master, its clients are unknown.
Every QEMU over TCP is then barred, whatever its token, until you admit the CLIENT '*'.

EXAMPLES:
   blockrepl volume admit vol0 vm1

EXIT STATUS:
   0 done   1 an error   3 refused   6 the server does not answer`,
		Flags:  adminFlags(dryRunFlag()),
		Action: adminAction(arguments{2, 2, "VOLUME and CLIENT"}, volumeAdmit),
	}
}

func volumeAdmit(c *cli.Context, a *client.Client) error {
	q := client.AdmitRequest{Client: c.Args().Get(1), DryRun: c.Bool("dry-run")}
	return command(c, a.Admit, c.Args().First(), q, func(w io.Writer, r *client.AdmitReport) {
		if !r.WasBarred {
			fmt.Fprintf(w, "client %s is not barred from %s\n", q.Client, r.Volume)
			return
		}
		fmt.Fprintf(w, would(c, "client %s may write to %s again\n", "client %s is barred from %s, and would be admitted\n"), q.Client, r.Volume)
	})
}

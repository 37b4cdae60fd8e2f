package commands

import (
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip volume release: the action vm sends its request; TestQuietClients types it
	register("volume", 155, volumeReleaseCommand)
}

func volumeReleaseCommand() *cli.Command {
	return &cli.Command{
		Name:      "release",
		Usage:     "free the volume of a client whose host is dead",
		UsageText: "blockrepl volume release VOLUME [--disconnect] [--dry-run] [--admin ADDR]",
		Description: `A VM holds its volume until it ends, and a dead host cannot say that it has. This command takes
the volume from its client, so that another one can write. The old client never writes again,
even if its host wakes up. The name of a client without a token is barred; see
"blockrepl volume admit".

The command is refused while the client is connected. A VM whose server has restarted may run
without a connection, so look at its host first.

EXAMPLES:
   blockrepl volume release vol0 --dry-run
   blockrepl volume release vol0

EXIT STATUS:
   0 done   1 an error   3 refused   6 the server does not answer`,
		Flags:  adminFlags(disconnectFlag(), dryRunFlag()),
		Action: adminAction(oneVolume, volumeRelease),
	}
}

func volumeRelease(c *cli.Context, a *client.Client) error {
	q := client.ReleaseRequest{Disconnect: c.Bool("disconnect"), DryRun: c.Bool("dry-run")}
	return command(c, a.Release, c.Args().First(), q, func(w io.Writer, r *client.ReleaseReport) {
		if len(r.Clients) == 0 {
			fmt.Fprintf(w, "no client holds %s\n", r.Volume)
			return
		}
		fmt.Fprintf(w, would(c, "%s is free, and was taken from %s\n", "%s would be taken from %s\n"), r.Volume, strings.Join(r.Clients, ", "))
	})
}

package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 110, volumeUndeleteCommand) }

func volumeUndeleteCommand() *cli.Command {
	return &cli.Command{
		Name:      "undelete",
		Usage:     "bring a removed volume back",
		UsageText: "blockrepl volume undelete VOLUME [--no-majority]",
		Description: `Brings VOLUME back on all its servers, as it was when it was removed. If several removed volumes
had that name, the command brings back the one that was removed last; "blockrepl volume list"
names the others. A former copy, which a server keeps after it has left a volume, is outdated and
cannot be restored.

If the volume is back but clients cannot use it, as when no master is elected, the command ends
with status 1 and says what to do next. The volume stays undeleted.

EXAMPLES:
   blockrepl volume undelete vol1
   blockrepl volume undelete vol1~1a2b3c4d
` + volumeExits,
		Flags: adminFlags(noMajorityFlag(), dryRunFlag()),
		Action: adminAction(oneVolume, func(c *cli.Context, a *client.Client) error {
			return command(c, a.Restore, c.Args().First(), client.RestoreRequest{DryRun: c.Bool("dry-run"), NoMajority: c.Bool("no-majority")}, func(w io.Writer, r *client.RestoreReport) {
				defer warnOverpromised(w, r.Warning)
				if c.Bool("dry-run") {
					fmt.Fprintf(w, "%s would be back\n", r.Volume)
					return
				}
				fmt.Fprintf(w, "%s is back; %s\n", r.Volume, attachHint(c, r.Volume))
			})
		}),
	}
}

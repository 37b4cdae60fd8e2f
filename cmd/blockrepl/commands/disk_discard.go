package commands

import (
	"cmp"
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip disk discard: a fleet ends with it, for each found image
	register("disk", 40, diskDiscardCommand)
}

func diskDiscardCommand() *cli.Command {
	return &cli.Command{
		Name:      "discard",
		Usage:     "delete an image that another data directory has left on a disk",
		UsageText: "blockrepl disk discard FILE [--accept-loss]",
		Description: `Deletes a found image, as "blockrepl disk list" names it, if its volume is healthy or was
removed. The server would do that after seven days. It refuses an image that may be the last
one of its volume. With --accept-loss it also deletes an unused log that "blockrepl status"
names. See docs/servers/disks.md.

EXAMPLES:
   blockrepl disk discard /srv/blockrepl/nvme1/blockrepl-5c0ffee15bad/vol1-1a2b3c4d5e6f.img
` + volumeExits,
		Flags: adminFlags(&cli.BoolFlag{Name: "accept-loss", Usage: "delete it although no other image may have its data"}, dryRunFlag()),
		Action: adminAction(exactly("FILE"), func(c *cli.Context, a *client.Client) error {
			return clusterCommand(c, a.DiscardImage, client.DiscardRequest{Path: c.Args().First(), AcceptLoss: c.Bool("accept-loss"), DryRun: c.Bool("dry-run")}, func(w io.Writer, f *client.FoundImage) {
				fmt.Fprintf(w, "%s %s, which frees up to %s on %s/%s\n", f.Path, would(c, "is deleted", "would be deleted"), units.BytesInText(f.UsedBytes), f.Server, f.Disk)
			})
		}),
	}
}

func foundImages(servers []client.ServerStatus) (list []client.FoundImage) {
	for i := range servers {
		list = append(list, servers[i].Found()...)
	}
	return list
}

// printFound prints, for `disk list`, a table of the images that other data directories have left on the disks, if
// there are any.
func printFound(w io.Writer, list []client.FoundImage) {
	if len(list) == 0 {
		return
	}
	fmt.Fprintln(w, "\nimages that other data directories have left; `"+finding.Run("status").Text+"` names those that need you:")
	t := term.NewTable(w)
	t.Row("DISK", "VOLUME", "WHICH IS", "STANDING", "SINCE", "USED", "IMAGE")
	for _, f := range list {
		fate := string(f.Fate)
		since := "-"
		if f.Cluster != "" {
			fate = "in cluster " + f.Cluster
		}
		if !f.Since.IsZero() {
			since = f.Since.Local().Format("2006-01-02 15:04")
		}
		t.Row(f.Server+"/"+f.Disk, cmp.Or(f.Volume, "?"), cmp.Or(fate, "-"), cmp.Or(string(f.Standing), "undescribed"), since, units.Bytes(f.UsedBytes), f.Path)
	}
	t.Flush()
}

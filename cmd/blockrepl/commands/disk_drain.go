package commands

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() {
	register("disk", 20, diskDrainCommand)
	register("disk", 30, diskUndrainCommand)
}

func diskDrainCommand() *cli.Command {
	return &cli.Command{
		Name:      "drain",
		Usage:     "move all copies off a disk",
		UsageText: "blockrepl disk drain SERVER/DISK [--dry-run] [--no-wait] [--admin ADDR] [--json]",
		Description: `Empties a disk while its volumes stay in use. Each copy moves to another disk of the same
server, with its checksums and snapshots, and stays in sync. If none fits, another server
replaces the copy. Removed volumes and former copies do not move; the command names them.

The servers carry on if you interrupt the command; repeat it to watch again. The disk accepts
no copies, even after a restart, until you type "blockrepl disk undrain".

EXAMPLES:
   blockrepl disk drain c/nvme2 --dry-run
   blockrepl disk drain c/nvme2
` + moveExits,
		Flags:  adminFlags(dryRunFlag(), noWaitFlag()),
		Action: adminAction(exactly("SERVER/DISK"), drainDisk),
	}
}

func diskUndrainCommand() *cli.Command {
	return &cli.Command{
		Name:      "undrain",
		Usage:     "stop a drain, and allow copies on the disk again",
		UsageText: "blockrepl disk undrain SERVER/DISK [--admin ADDR] [--json]",
		Description: `Cancels the unfinished moves off the disk. Copies that have left do not return by themselves;
"blockrepl server balance --move-copies" fills the disk again.

EXAMPLES:
   blockrepl disk undrain c/nvme2

EXIT STATUS:
   0 done   1 an error   3 refused, the message says why   6 the server does not answer`,
		Flags:  adminFlags(dryRunFlag()),
		Action: adminAction(exactly("SERVER/DISK"), drainDisk),
	}
}

func drainDisk(c *cli.Context, a *client.Client) error {
	undo := c.Command.Name == "undrain"
	name := c.Args().First()
	q := client.DiskDrainRequest{DryRun: c.Bool("dry-run"), Undo: undo}
	q.Server, q.Disk, _ = strings.Cut(name, "/")
	if q.Server == "" || q.Disk == "" {
		return term.Usagef("%q: name the server and its disk, as in c/nvme2; see `%v`", name, finding.Run("disk list"))
	}
	r, err := askOnce(c, a.DrainDisk, q)
	switch {
	case err != nil:
		return err
	case q.DryRun && !undo:
		if len(r.Removed) > 0 && !c.Bool("json") {
			fmt.Fprintf(c.App.Writer, "%s keeps %s; a drain does not move those\n", name, keptText(r.Removed))
		}
		return printPlan(c, &r)
	case undo:
		return conclude(c, r, name+would(c, " accepts", " would accept")+" copies again", nil)
	case c.Bool("no-wait"):
		return conclude(c, r, name+" is being drained; to watch: "+finding.Run("disk drain", name).Text, nil)
	}
	r, err = followMoves(c, a, name, func(*client.CopyMove) bool { return true })
	return conclude(c, r, drainedText(q, &r), err)
}

// drainedText returns the last message of `disk drain`, which says whether the emptied disk can be pulled out of the
// machine.
func drainedText(q client.DiskDrainRequest, r *client.MoveReport) string {
	name, kept, restorable := q.Server+"/"+q.Disk, r.Removed, restorableOf(r.Removed)
	switch {
	case len(restorable) > 0:
		return fmt.Sprintf("%s serves no volume, but keeps %s\nnext: leave it in place until then; or restore them (blockrepl volume undelete %[3]s) and repeat the drain; "+
			"or delete them for good (blockrepl volume remove %[3]s)", name, keptText(kept), restorable[0].Name)
	case q.Disk == "data":
		return name + " serves no volume; the server still needs its data directory"
	case r.Stays != "":
		return fmt.Sprintf("%s serves no volume, but must stay in place: %s\nnext: %s", name, r.Stays, r.Next)
	case len(kept) > 0:
		return fmt.Sprintf("%s can be pulled: it holds only %s\nnext: replace it; or, before you remove its [[disk]] table, delete each of those: %v",
			name, keptText(kept), finding.Run("volume remove", kept[0].Name))
	}
	return fmt.Sprintf("%s holds nothing, and can be pulled\nnext: replace it, or %s", name, pod.Reload("remove its [[disk]] table"))
}

func restorableOf(kept []client.KeptVolume) []client.KeptVolume {
	return slices.DeleteFunc(slices.Clone(kept), func(k client.KeptVolume) bool { return k.Copy })
}

// keptText describes the removed volumes and former copies on a disk.
func keptText(kept []client.KeptVolume) string {
	var parts, former []string
	if restorable := restorableOf(kept); len(restorable) > 0 {
		parts = append(parts, removedText(restorable))
	}
	for _, k := range kept {
		if k.Copy {
			former = append(former, k.Name)
		}
	}
	if len(former) > 0 {
		parts = append(parts, "outdated copies of volumes that have moved: "+someOf(former))
	}
	return strings.Join(parts, "; and ")
}

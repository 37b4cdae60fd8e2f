package commands

import (
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func init() { register("backup", 100, backupRemoveCommand) }

func backupRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "delete all backups of a removed volume",
		UsageText: "blockrepl backup remove NAME [--yes] [--cluster NAME] [options]",
		Description: `Deletes everything that the server's archive holds of the volume NAME, for good. The backups of a
removed volume expire by themselves only with the archive's setting keep_removed. The command is
refused while any cluster has the volume, unless the volume has backup=no. It is also refused
while anybody reads the backups, and while a volume that was restored, activated or cloned from
them has no full backup (base) of its own. If several volumes had the name, give the id that
"blockrepl backup list" prints.

On a terminal it asks for the volume's name; elsewhere it needs --yes, and also --accept-loss
if the backups include named snapshots. After an interruption, type it again.
A bucket with versioning keeps the deleted objects until its rules expire them.
If the servers' keys may not delete, use "blockrepl backup prune --remove" with other keys.

EXAMPLES:
   blockrepl backup remove vol1 --dry-run
   blockrepl backup remove vol1
` + volumeExits,
		Flags: withTimeout(adminFlags(yesFlag(), acceptLossFlag("named snapshots, or the backups of a volume that another cluster may still have"), dryRunFlag(),
			&cli.StringFlag{Name: "cluster", Usage: "the backups were made by the cluster `NAME` (default: the server's)"},
		), 24*time.Hour),
		Action: adminAction(exactly("NAME"), backupRemove),
	}
}

func backupRemove(c *cli.Context, a *client.Client) error {
	q := client.RemoveBackupRequest{Volume: c.Args().First(), Cluster: c.String("cluster"), AcceptLoss: c.Bool("accept-loss"), DryRun: true}
	if !c.Bool("dry-run") {
		plan, err := askOnce(c, a.RemoveBackup, q)
		if client.LossOf(err) != "" && asks(c) { // the question counts the snapshots, and answers no other refusal
			q.AcceptLoss = true
			plan, err = askOnce(c, a.RemoveBackup, q)
		}
		if err != nil {
			return err
		}
		if err := confirm(c, fmt.Sprintf("This deletes %s for good. Type the volume's name to continue:", backupsText(&plan)), plan.Volume); err != nil {
			return err
		}
		// Delete by uuid, because the name may pass to another volume while the operator reads the question.
		q.Volume = plan.UUID
		q.DryRun = false
	}
	return clusterCommand(c, a.RemoveBackup, q, func(w io.Writer, r *client.RemoveBackupReport) {
		fmt.Fprintln(w, would(c, "deleted", "would delete"), backupsText(r))
	})
}

func backupsText(r *client.RemoveBackupReport) string {
	with := ""
	if r.Snapshots > 0 {
		with = " with " + term.Count(uint64(r.Snapshots), "named snapshot")
	}
	if r.MayExist {
		with += ", a volume that another cluster may still have"
	}
	return fmt.Sprintf("the backups of %s (%.8s)%s, %s in %s, from %s", r.Volume, r.UUID, with, units.Bytes(r.Bytes), term.Count(uint64(r.Objects), "object"), r.Archive)
}

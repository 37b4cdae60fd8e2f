package commands

import (
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/urfave/cli/v2"
)

func init() { register("disk", 35, diskUpgradeCommand) }

func diskUpgradeCommand() *cli.Command {
	return &cli.Command{
		Name:      "upgrade",
		Usage:     "move logs and snapshots to the disks of their images",
		UsageText: "blockrepl disk upgrade [SERVER] [--dry-run] [--no-wait] [--admin ADDR] [--json]",
		Description: `Release 0.5.0 kept the logs, snapshots and checksums of all copies in the data directory. This
command moves them to the disk of each copy's image, on SERVER or on all servers. The volumes
stay in use and in sync, and no image is copied. Removed volumes move too.

Release 0.5.0 cannot start on an upgraded server. A server without [[disk]] tables does not
change. The servers carry on if you interrupt the command; repeat it to watch again.

EXAMPLES:
   blockrepl disk upgrade --dry-run
   blockrepl disk upgrade c
` + moveExits,
		Flags:  adminFlags(dryRunFlag(), noWaitFlag()),
		Action: adminAction(arguments{0, 1, "at most one SERVER"}, upgradeDisks),
	}
}

func upgradeDisks(c *cli.Context, a *client.Client) error {
	q := client.DiskUpgradeRequest{Server: c.Args().First(), DryRun: c.Bool("dry-run")}
	r, err := askOnce(c, a.UpgradeDisks, q)
	switch {
	case err != nil:
		return err
	case q.DryRun:
		if len(r.Moves) > 0 && !c.Bool("json") {
			fmt.Fprintln(c.App.Writer, "these logs and snapshots would move, and their servers could not go back to 0.5.0:")
		}
		return printPlan(c, &r)
	case len(r.Silent) > 0:
		return conclude(c, r, "", afterChange(fmt.Errorf("no answer from %s; the other servers upgrade their disks", strings.Join(r.Silent, " "))))
	case len(r.Moves) == 0:
		return conclude(c, r, "the disks are up to date", nil)
	case c.Bool("no-wait"):
		return conclude(c, r, strings.TrimSpace("the disks are being upgraded; to watch: blockrepl disk upgrade "+q.Server), nil)
	}
	r, err = followMoves(c, a, "", func(m *client.CopyMove) bool {
		return m.Cause == heal.CauseUpgrade && (q.Server == "" || m.From == q.Server)
	})
	return conclude(c, r, "the disks are upgraded: they hold the logs and snapshots of their copies", err)
}

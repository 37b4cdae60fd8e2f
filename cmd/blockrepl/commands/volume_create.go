package commands

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 10, volumeCreateCommand) }

func volumeCreateCommand() *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "create a volume that can be used at once",
		UsageText: "blockrepl volume create NAME SIZE [options]",
		Description: `Creates the volume NAME of SIZE, as 10GiB or 1.5T, on running servers. Clients can attach it when
the command ends. Any server can be asked. If a member cannot have the volume, the message says
which and why, and nothing of the volume is left.

A majority of the members must run, and all of them with --image. The volume is degraded until
an absent member has returned and caught up, or is replaced.

Without --servers, the copies go to the emptiest servers, in different zones and racks where
possible, and a member that stays away for an hour is replaced. See docs/volumes.md.

The volume keeps its options; "blockrepl volume set", "resize" and "member" change them.

EXAMPLES:
   blockrepl volume create vol1 10GiB
   blockrepl volume create fast 10GiB --copies 2 --tags ssd --apart zone
   blockrepl volume create vol2 10GiB --servers a,b --witnesses w --on-degraded majority
   blockrepl volume create web 10GiB --history 1w --snapshots hourly:24,daily:7 --iops 2k
   blockrepl volume create db 1TiB --image /dev/vg0/db
` + volumeExits,
		Flags:  adminFlags(append(optionFlags(option.Any, nil), dryRunFlag(), ignoreSpaceFlag(), noMajorityFlag())...),
		Action: adminAction(exactly("NAME", "SIZE"), volumeCreate),
	}
}

func volumeCreate(c *cli.Context, a *client.Client) error {
	name := c.Args().First()
	size, err := config.ParseSize(c.Args().Get(1))
	if err := cmp.Or(checkNewVolume(name), err, size.CheckVolume()); err != nil {
		return term.Usagef("volume create: %w", err)
	}
	values, err := readOptions(c, option.Any)
	if err != nil {
		return err
	}
	q := client.CreateRequest{SizeBytes: int64(size), DryRun: c.Bool("dry-run")}
	q.IgnoreSpace, q.NoMajority = c.Bool("ignore-space"), c.Bool("no-majority")
	option.Fill(&q, values)
	return command(c, a.Create, name, q, func(w io.Writer, r *client.CreateReport) {
		on := strings.Join(slices.Concat(r.Servers, r.Async), " ")
		if len(q.Witnesses) == 0 && len(r.Witnesses) > 0 {
			on += " and a witness on " + strings.Join(r.Witnesses, " ")
		}
		defer warnOverpromised(w, r.Warning)
		defer warn(w, r.Shortfall)
		defer warnDegraded(w, r.Volume, r.Degraded, q.DryRun)
		if q.DryRun {
			fmt.Fprintf(w, "%s could be created with %s on %s\n", r.Volume, units.Bytes(q.SizeBytes), on)
			return
		}
		fmt.Fprintf(w, "%s is there, with %s on %s; %s\n", r.Volume, units.Bytes(q.SizeBytes), on, attachHint(c, r.Volume, r.Servers...))
	})
}

// warnDegraded warns that a new volume is degraded, and names its absent members. It prints nothing if none is absent.
func warnDegraded(w io.Writer, volume string, d client.Degraded, dryRun bool) {
	if len(d.Absent) == 0 {
		return
	}
	is := "is"
	if dryRun {
		is = "would be"
	}
	fmt.Fprintf(w, "warning: %s %s degraded until it has reached %s\n", volume, is, strings.Join(d.Absent, " and "))
}

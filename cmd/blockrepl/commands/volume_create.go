package commands

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/schedule"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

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
possible, and a member that stays away for an hour is replaced. See docs/fleet.md.

The volume keeps its options; "blockrepl volume set", "resize" and "member" change them.

EXAMPLES:
   blockrepl volume create vol1 10GiB
   blockrepl volume create fast 10GiB --copies 2 --tag ssd --apart zone
   blockrepl volume create vol2 10GiB --servers a,b --witness w --on-degraded majority
   blockrepl volume create db 1TiB --image /dev/vg0/db
` + volumeExits,
		Flags: adminFlags(
			&cli.IntFlag{Name: "copies", Usage: "choose `N` servers for copies; two also get a witness", DefaultText: "3"},
			&cli.StringSliceFlag{Name: "tag", Usage: "put copies only on servers with `TAG` (repeat for more)"},
			&cli.StringFlag{Name: "apart", Usage: "never put two members in the same `LABEL` of place, such as zone or rack"},
			&cli.StringFlag{Name: "heal-after", Usage: "replace a member that is away or out of sync for `TIME`, or off (default: 1h; off with --servers or --image)"},
			&cli.StringFlag{Name: "follow", Usage: "`WHAT` moves to the server of the only writer: master, copy or off (default: master; off with --servers)"},
			&cli.StringFlag{Name: "servers", Usage: "a copy on each of these `IDS`, as a,b,c; the first leads (default: chosen automatically)"},
			&cli.StringFlag{Name: "witness", Usage: "these `IDS` vote and hold no data"},
			&cli.StringFlag{Name: "async", Usage: "a copy on these `IDS`, too, for which no write waits"},
			&cli.StringFlag{Name: "on-degraded", Usage: "what happens when a server is silent: `POLICY` suspend, continue or majority (default: majority where three servers vote, else suspend)"},
			&cli.StringFlag{Name: "keep", Usage: "keep records for servers that are away up to `SIZE` (default: 4GiB)"},
			&cli.StringFlag{Name: "history", Usage: "go back to any moment of the last `TIME`, such as 24h (default: off)"},
			&cli.StringFlag{Name: "snapshots", Usage: "take and keep snapshots by `SCHEDULE`, such as hourly:24,daily:7 (default: off)"},
			&cli.StringFlag{Name: "iops", Usage: "limit all clients together to `N` requests per second (default: off)"},
			&cli.StringFlag{Name: "bandwidth", Usage: "limit them to `SIZE` per second, such as 100MiB (default: off)"},
			&cli.BoolFlag{Name: "shared", Usage: "any number of clients write at once, for cluster file systems"},
			&cli.StringFlag{Name: "image", Usage: "the bytes are in the file or device `PATH` (default: a file in the data directory, or in each server's thin pool)"},
			dryRunFlag(),
			ignoreSpaceFlag(), noMajorityFlag(),
		),
		Action: volumeCreate,
	}
}

func volumeCreate(c *cli.Context) error {
	if err := term.CheckArgs(c, 2, 2, "NAME and SIZE"); err != nil {
		return err
	}
	v := config.Volume{Name: c.Args().First(), Keep: config.DefaultKeep, Image: c.String("image")}
	err := checkNewVolume(v.Name)
	if err == nil {
		v.Size, err = config.ParseSize(c.Args().Get(1))
	}
	if err == nil && c.String("keep") != "" {
		v.Keep, err = config.ParseSize(c.String("keep"))
	}
	if err == nil {
		err = v.CheckSizes()
	}
	if policy := c.String("on-degraded"); err == nil && policy != "" {
		_, err = roster.ParseOnDegraded(policy)
	}
	if text := c.String("history"); err == nil && text != "" {
		v.History, err = config.ParseHistory(text)
	}
	plan, badPlan := schedule.Parse(c.String("snapshots"))
	if err = cmp.Or(err, badPlan); err == nil && v.Image != "" && !filepath.IsAbs(v.Image) {
		err = fmt.Errorf("image %q: want an absolute path", v.Image)
	}
	if err != nil {
		return term.Usagef("volume create: %w", err)
	}
	a, err := newAdmin(c)
	if err != nil {
		return err
	}
	q := client.CreateRequest{
		Servers: splitIDs(c.String("servers")), Witnesses: splitIDs(c.String("witness")), Async: splitIDs(c.String("async")),
		SizeBytes: int64(v.Size), OnDegraded: c.String("on-degraded"), KeepBytes: int64(v.Keep), HistorySeconds: int64(time.Duration(v.History).Seconds()), Shared: c.Bool("shared"), Image: v.Image, Force: forced(c, "ignore-space") || forced(c, "no-majority"), DryRun: c.Bool("dry-run"),
	}
	q.Bookmarks = plan.String()
	if err := cmp.Or(placementFlags(c, &q), limitFlags(c, &q)); err != nil {
		return term.Usagef("volume create: %w", err)
	}
	var r client.CreateReport
	return command(c, a.Create, v.Name, q, &r, func(w io.Writer) {
		on := strings.Join(slices.Concat(r.Servers, r.Async), " ")
		if len(q.Witnesses) == 0 && len(r.Witnesses) > 0 {
			on += " and a witness on " + strings.Join(r.Witnesses, " ")
		}
		defer warnOverpromised(w, r.Warning)
		defer warnDegraded(w, r.Volume, r.Degraded, q.DryRun)
		if q.DryRun {
			fmt.Fprintf(w, "%s could be created with %s on %s\n", r.Volume, units.Bytes(int64(v.Size)), on)
			return
		}
		fmt.Fprintf(w, "%s is there, with %s on %s; %s\n", r.Volume, units.Bytes(int64(v.Size)), on, toUse(c, r.Volume, r.Servers...))
	})
}

func limitFlags(c *cli.Context, q *client.CreateRequest) (err error) {
	if c.IsSet("iops") {
		q.IOPS, err = units.ParseIOPS(c.String("iops"))
	}
	if err == nil && c.IsSet("bandwidth") {
		q.BandwidthBytes, err = units.ParseBandwidth(c.String("bandwidth"))
	}
	return err
}

// warnDegraded names the members that a new volume lacks.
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

// placementFlags copies the flags for automatic placement to q.
func placementFlags(c *cli.Context, q *client.CreateRequest) (err error) {
	q.Copies, q.Tags, q.Apart = c.Int("copies"), placement.Split(strings.Join(c.StringSlice("tag"), ",")), c.String("apart")
	switch {
	case c.IsSet("copies") && (q.Copies < 1 || q.Copies > replica.MembersMax):
		return fmt.Errorf("--copies %d: want 1 to %d", q.Copies, replica.MembersMax)
	case len(q.Servers) > 0 && (q.Copies != 0 || len(q.Tags) > 0 || q.Apart != ""):
		return errors.New("--servers excludes --copies, --tag and --apart, which choose the servers")
	case c.IsSet("heal-after"):
		q.HealAfterSeconds, err = parseHealAfter(c.String("heal-after"))
	}
	q.Follow = c.String("follow")
	if err == nil && c.IsSet("follow") {
		_, err = roster.ParseFollow(q.Follow)
	}
	if err == nil && q.Apart != "" {
		err = placement.CheckWord("--apart", q.Apart)
	}
	return cmp.Or(err, placement.CheckTags(q.Tags))
}

// splitIDs splits a list such as "a,b,c".
func splitIDs(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

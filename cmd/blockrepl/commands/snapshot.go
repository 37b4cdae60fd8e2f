package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// The commands that change a snapshot: create, remove, hold and release.

func init() {
	register("snapshot", 10, snapshotCreateCommand)
	register("snapshot", 30, snapshotRemoveCommand)
	register("snapshot", 40, snapshotHoldCommand)
	register("snapshot", 50, snapshotReleaseCommand)
}

func snapshotCreateCommand() *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "take a snapshot of a volume, or of several at one instant",
		UsageText: "blockrepl snapshot create VOLUME@NAME [VOLUME@NAME…] [--expire TIME] [--hold] [options]",
		Description: `Keeps what VOLUME holds now, under NAME. Clients continue writing; every server that holds a copy
takes the snapshot at the same moment. From then on the servers keep what is overwritten.

Several volumes, such as a database and its log, get the snapshot at one instant, or none does.
Their writes wait for that, usually for milliseconds and at most for a second at a time.
group:NAME stands for all volumes whose option "group" is NAME.

Old contents take space beside the journal. A full disk never costs a snapshot: new ones
are refused, and then writes wait.

EXAMPLES:
   blockrepl snapshot create vol0@before-upgrade
   blockrepl snapshot create vol0@monday --expire 7d
   blockrepl snapshot create vol0@year-end --hold
   blockrepl snapshot create db-data@nightly db-log@nightly
   blockrepl snapshot create group:vm1@nightly
` + volumeExits,
		Flags: adminFlags(
			&cli.StringFlag{Name: "expire", Usage: "remove it after a `TIME` such as 12h or 7d, or at a date such as 2027-02-01 (default: never)"},
			&cli.BoolFlag{Name: "hold", Usage: "keep it until it is released"},
			dryRunFlag(),
		),
		Action: snapshotAction(math.MaxInt, createSnapshot),
	}
}

func snapshotRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "remove a snapshot, unless it is held",
		UsageText: "blockrepl snapshot remove VOLUME@NAME [VOLUME@NAME…] [options]",
		Description: `Removes the snapshot NAME from all servers of each VOLUME. A held one is refused; release it
first with "blockrepl snapshot release VOLUME@NAME".

The snapshots of Kubernetes and Proxmox are always held, so delete them there. --as-platform
removes one as their plugins do, such as a snapshot that the platform has forgotten.

EXAMPLES:
   blockrepl snapshot remove vol0@monday
   blockrepl snapshot remove db-data@nightly db-log@nightly
   blockrepl snapshot remove group:vm1@nightly
` + volumeExits,
		Flags: adminFlags(&cli.BoolFlag{Name: "as-platform", Usage: "continue although the snapshot belongs to Kubernetes or Proxmox"}, dryRunFlag()),
		Action: snapshotAction(math.MaxInt, func(c *cli.Context, a *client.Client, volumes []string, name string) error {
			return changeSnapshot(c, a, volumes, client.SnapshotRequest{Name: name, Remove: true, AsPlatform: c.Bool("as-platform")})
		}),
	}
}

func snapshotHoldCommand() *cli.Command {
	return &cli.Command{
		Name:      "hold",
		Usage:     "keep a snapshot until it is released",
		UsageText: "blockrepl snapshot hold VOLUME@NAME [options]",
		Description: `A held snapshot does not expire, and cannot be removed by
"blockrepl snapshot remove". Snapshots of Kubernetes and Proxmox are held.

EXAMPLES:
   blockrepl snapshot hold vol0@monday
   blockrepl snapshot hold group:vm1@monday
` + volumeExits,
		Flags:  adminFlags(dryRunFlag()),
		Action: snapshotAction(1, holdSnapshot),
	}
}

func snapshotReleaseCommand() *cli.Command {
	return &cli.Command{
		Name:      "release",
		Usage:     "end the hold of a snapshot",
		UsageText: "blockrepl snapshot release VOLUME@NAME [options]",
		Description: `Makes a held snapshot an ordinary one again. If it has expired meanwhile, it is removed at once.

EXAMPLES:
   blockrepl snapshot release vol0@monday
   blockrepl snapshot release group:vm1@monday
` + volumeExits,
		Flags:  adminFlags(dryRunFlag()),
		Action: snapshotAction(1, holdSnapshot),
	}
}

// snapshotAction returns the action of a command that takes 1 to most arguments of the form VOLUME@NAME. All arguments
// must have the same NAME.
func snapshotAction(most int, do func(c *cli.Context, a *client.Client, volumes []string, name string) error) cli.ActionFunc {
	return adminAction(anyArguments, func(c *cli.Context, a *client.Client) error {
		args := c.Args().Slice()
		if len(args) == 2 && !strings.Contains(args[0]+args[1], "@") {
			return term.Usagef("%s: a snapshot is written VOLUME@NAME: %s %s@%s", commandName(c), c.Command.HelpName, args[0], args[1])
		}
		if err := cmdline.CheckArgs(c, 1, most, "VOLUME@NAME"); err != nil {
			return err
		}
		var volumes []string
		var name string
		for _, arg := range args {
			volume, own, err := cutSnapshot(c, arg)
			if err != nil {
				return err
			}
			if name != "" && own != name {
				return term.Usagef("%s: %s and %s have different names; type one command for each name", commandName(c), args[0], arg)
			}
			meant, err := volumesOf(c, a, volume)
			if err != nil {
				return err
			}
			volumes = append(volumes, meant...)
			name = own
		}
		return do(c, a, volumes, name)
	})
}

func cutSnapshot(c *cli.Context, arg string) (volume, name string, err error) {
	volume, name, _ = strings.Cut(arg, "@")
	if volume == "" || name == "" {
		return "", "", term.Usagef("%s: %q: want VOLUME@NAME, such as vol0@monday", commandName(c), arg)
	}
	return volume, name, nil
}

// commandName returns the command's words without the program's name.
func commandName(c *cli.Context) string { return strings.Join(invocationOf(c).path, " ") }

func createSnapshot(c *cli.Context, a *client.Client, volumes []string, name string) error {
	expire := c.String("expire")
	keep, err := parseExpiry(expire, time.Now())
	if err != nil {
		return term.Usagef("%s: %q: %w", commandName(c), expire, err)
	}
	return changeSnapshot(c, a, volumes, client.SnapshotRequest{Name: name, KeepSeconds: int64(keep.Seconds()), Hold: c.Bool("hold")})
}

// parseExpiry returns how long a snapshot is kept, given that length or its end. A date means the start of that day.
func parseExpiry(text string, now time.Time) (time.Duration, error) {
	end, err := client.ParseTime(text, now.Location())
	switch {
	case errors.Is(err, client.ErrUnclearTime):
		return 0, err
	case err != nil:
		return units.ParseKept(text)
	case !end.After(now):
		return 0, fmt.Errorf("%s has passed", client.FormatTime(end))
	}
	return end.Sub(now.Truncate(time.Second)), nil
}

// holdSnapshot runs `snapshot hold` or `snapshot release`, depending on the command's name.
func holdSnapshot(c *cli.Context, a *client.Client, volumes []string, name string) error {
	q := client.SnapshotRequest{Name: name, Existing: true, Hold: c.Command.Name == "hold"}
	if len(volumes) == 1 {
		return changeSnapshot(c, a, volumes, q)
	}
	g := groupUse[client.SnapshotReport]{volumes: volumes, separate: true,
		snapshot: func(_ int, r *client.SnapshotReport) *client.Snapshot { return &r.Snapshot },
		show:     func(w io.Writer, r *client.SnapshotReport, _ bool) { printChange(c, w, r.Volume, &q, r) },
		run: func(ctx context.Context, i int, plan *client.SnapshotReport) (client.SnapshotReport, error) {
			q.DryRun = plan == nil
			return a.Snapshot(ctx, volumes[i], q)
		}}
	for _, volume := range volumes {
		g.words = append(g.words, []string{volume + "@" + name})
	}
	return g.perform(c)
}

// changeSnapshot sends q, a request to create, remove, hold or release a snapshot, for one volume or for several at
// once.
func changeSnapshot(c *cli.Context, a *client.Client, volumes []string, q client.SnapshotRequest) error {
	q.DryRun = c.Bool("dry-run")
	if len(volumes) > 1 {
		return changeGroup(c, a, volumes, q)
	}
	return command(c, a.Snapshot, volumes[0], q, func(w io.Writer, r *client.SnapshotReport) { printChange(c, w, volumes[0], &q, r) })
}

func printChange(c *cli.Context, w io.Writer, volume string, q *client.SnapshotRequest, r *client.SnapshotReport) {
	fmt.Fprintf(w, "snapshot %s of %s %s ", q.Name, volume, would(c, "is", "would be"))
	switch {
	case q.Existing && q.Hold:
		fmt.Fprintln(w, "held")
	case q.Existing && r.Snapshot.LeftSeconds == 1:
		fmt.Fprintln(w, "released\nthe snapshot has expired, so the release removes it")
	case q.Existing && r.Snapshot.Schedule != "":
		fmt.Fprintf(w, "released\nthe schedule %s removes the snapshot in its turn, which may be at once\n", r.Snapshot.Schedule)
	case q.Existing:
		fmt.Fprintln(w, "released")
	case q.Remove:
		fmt.Fprintln(w, "removed")
	case q.DryRun:
		fmt.Fprintln(w, "taken on "+strings.Join(r.Snapshot.Servers, " "))
	default:
		fmt.Fprintf(w, "taken; to look at it, on a client: %s --at %s --writable\n", attachCommandLine(c, volume), q.Name)
	}
}

func changeGroup(c *cli.Context, a *client.Client, volumes []string, q client.SnapshotRequest) error {
	group := client.GroupSnapshotRequest{Volumes: volumes, Name: q.Name, KeepSeconds: q.KeepSeconds, Remove: q.Remove, AsPlatform: q.AsPlatform, Hold: q.Hold, DryRun: q.DryRun}
	return clusterCommand(c, a.GroupSnapshot, group, func(w io.Writer, r *client.GroupSnapshotReport) {
		var changed []string
		for _, b := range r.Snapshots {
			changed = append(changed, b.Volume)
		}
		outcome := would(c, fmt.Sprintf("is taken at one instant; writes were held for %.1f ms", 1000*r.HeldSeconds), "would be taken at one instant")
		if q.Remove {
			outcome = would(c, "is removed", "would be removed")
		}
		fmt.Fprintf(w, "snapshot %s of %s %s\n", q.Name, strings.Join(changed, " "), outcome)
	})
}

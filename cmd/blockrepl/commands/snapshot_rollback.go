package commands

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() { register("snapshot", 70, snapshotRollbackCommand) }

func snapshotRollbackCommand() *cli.Command {
	return &cli.Command{
		Name:      "rollback",
		Usage:     "put a volume back to a snapshot, or to a time",
		UsageText: "blockrepl snapshot rollback VOLUME@NAME... [--dry-run] [--yes] [--disconnect] [--ignore-space] [--accept-loss] [--admin ADDR]",
		Description: `Writes back what VOLUME held at a snapshot; "blockrepl snapshot list VOLUME" names them. NAME
can also be a time, such as -15m, 15:04 or 2026-01-31T15:04, if the volume's history reaches
back to it; --dry-run says which moment it is.

Unmount and detach first: the command is refused while clients are attached, also those that only
read. A client whose connection broke counts for 15 more seconds. --disconnect cuts clients off
for good: requests of a file system that is still mounted there wait until that host restarts.
A client without "token=" is then barred until "blockrepl volume admit" lets it write again.
The rollback keeps what VOLUME holds now, so that you can undo it. It is refused if a journal's
disk may lack space for that data; with --ignore-space clients wait until there is space. The
command reads the old contents first, and is refused if no server can read a block of them. No
client is let in until all is written. If the master dies meanwhile, the next one continues, with
the old contents of any server that has them.

The state before the rollback is kept as a snapshot. You can roll back to that snapshot, or to
any other, even while the first rollback is still running.

Several volumes can go back to a snapshot that one command took of them all. All are checked
first, and then rolled back in turn. If one fails, the error names the rest.
With --json the command prints a list. group:NAME stands for all volumes of a group.

On a terminal it asks for the volume's name, or the group's snapshot; elsewhere it needs --yes.

EXAMPLES:
   blockrepl snapshot rollback vol0@before-upgrade --dry-run
   blockrepl snapshot rollback vol0@before-upgrade
   blockrepl snapshot rollback db@nightly log@nightly
   blockrepl snapshot rollback group:vm1@nightly

EXIT STATUS:
   0 done   1 an error, the rollback has stalled, or the outcome is unknown   2 wrong usage
   3 refused   6 the server does not answer`,
		Flags: withTimeout(adminFlags(
			dryRunFlag(),
			yesFlag(),
			disconnectFlag(), ignoreSpaceFlag(),
			&cli.BoolFlag{Name: "accept-loss", Usage: "write zeroes in place of old blocks that no server can read"},
		), 24*time.Hour),
		Action: snapshotAction(client.GroupMax, rollback),
	}
}

func rollback(c *cli.Context, a *client.Client, volumes []string, to string) error {
	to, err := localMoment(to)
	if err != nil {
		return err
	}
	q := client.RollbackRequest{To: to, DryRun: true, IgnoreSpace: c.Bool("ignore-space"), Disconnect: c.Bool("disconnect"), AcceptLoss: c.Bool("accept-loss")}
	if len(volumes) > 1 {
		return rollbackGroup(c, a, volumes, q)
	}
	volume := volumes[0]
	if c.Bool("dry-run") {
		return command(c, a.Rollback, volume, q, func(w io.Writer, r *client.RollbackReport) { fmt.Fprintln(w, wouldChange(r)) })
	}
	if !c.Bool("yes") {
		ask := func(r *client.RollbackReport) error {
			fmt.Fprintln(c.App.ErrWriter, wouldChange(r))
			return confirm(c, "Type the name of the volume to continue:", volume)
		}
		if err := confirmRollback(c.Context, a, volume, &q, ask); err != nil {
			return err
		}
	}
	q.DryRun = false
	r, err := carryOut(c, withProgress(c, a, a.Rollback), volume, q, func(w io.Writer, r *client.RollbackReport) {
		if r.Done {
			fmt.Fprintln(w, rolledBack(volume, r))
		}
	})
	if err == nil && !r.Done {
		return stalledRollback(volume, r)
	}
	return err
}

// rollbackGroup rolls several volumes back to their snapshot q.To. q is a dry run.
func rollbackGroup(c *cli.Context, a *client.Client, volumes []string, q client.RollbackRequest) error {
	g := groupUse[client.RollbackReport]{volumes: volumes, snapshot: func(_ int, r *client.RollbackReport) *client.Snapshot { return &r.To }}
	for _, volume := range volumes {
		g.words = append(g.words, []string{volume + "@" + q.To})
	}
	g.run = func(ctx context.Context, i int, plan *client.RollbackReport) (client.RollbackReport, error) {
		if plan == nil {
			return a.Rollback(ctx, volumes[i], q)
		}
		pinned, a := q, a.ByID(plan.UUID)
		pinned.DryRun, pinned.ToSeq = false, plan.To.Seq
		r, err := withProgress(c, a, a.Rollback)(ctx, volumes[i], pinned)
		if err == nil && !r.Done {
			err = stalledRollback(volumes[i], &r)
		}
		return r, err
	}
	g.show = func(w io.Writer, r *client.RollbackReport, dryRun bool) {
		if dryRun {
			fmt.Fprintln(w, wouldChange(r))
		} else {
			fmt.Fprintln(w, rolledBack(r.Volume, r))
		}
	}
	g.confirm = func(plans []client.RollbackReport) error {
		if !c.Bool("yes") {
			g.showPlans(c.App.ErrWriter, plans)
		}
		return confirm(c, "Type the name of the snapshot to continue:", q.To)
	}
	return g.perform(c)
}

func rolledBack(volume string, r *client.RollbackReport) string {
	text := fmt.Sprintf("%s holds what it held at %s", volume, client.FormatTime(r.To.Time))
	text += lostText(r)
	if r.Undo != "" {
		text += fmt.Sprintf("; to undo it: %v", finding.Run("snapshot rollback", volume+"@"+r.Undo))
	}
	return text
}

func stalledRollback(volume string, r *client.RollbackReport) error {
	return afterChange(&term.Failure{Code: term.ExitError, Err: fmt.Errorf("the rollback of %s to %s has begun but not finished, and no client is let in meanwhile", volume, r.To.Name),
		Next: fmt.Sprintf("`%v` says why, and names the way out", finding.Run("status", volume))})
}

// confirmRollback runs the dry run q, and calls ask with the plan. It then pins a to the volume's uuid and q to the
// point in time that was shown. That is needed because, while the operator reads, the name of the volume or snapshot
// may be reused, and a relative time such as -15m moves on.
func confirmRollback(ctx context.Context, a *client.Client, volume string, q *client.RollbackRequest, ask func(*client.RollbackReport) error) error {
	shown, err := a.Rollback(ctx, volume, *q)
	if err != nil {
		return err
	}
	if err := ask(&shown); err != nil {
		return err
	}
	a.UUID = shown.UUID
	if len(shown.To.Servers) == 0 {
		return nil // this rollback only abandons a stalled one, and reads no old content
	}
	q.To = shown.To.Name
	q.ToSeq = shown.To.Seq
	return nil
}

func wouldChange(r *client.RollbackReport) string {
	name := r.To.Name
	if !client.ValidSnapshot(name) {
		name = "number " + name
	}
	text := fmt.Sprintf("%s would go back to %s of %s: %s in %s changed since, by %s", r.Volume, name,
		client.FormatTime(r.To.Time), units.Bytes(r.Bytes), term.Count(uint64(r.Extents), "range"), term.Count(r.Records, "record"))
	text += lostText(r)
	if len(r.Attached) > 0 {
		text += "; attached: " + strings.Join(r.Attached, ", ")
	}
	for _, id := range slices.Sorted(maps.Keys(r.Short)) {
		text += fmt.Sprintf("; server %s has space for %s of what would be kept, to undo it", id, units.Bytes(r.Short[id]))
	}
	return text
}

// lostText returns the clause about old content that no server can read, or "".
func lostText(r *client.RollbackReport) string {
	if len(r.Lost) == 0 {
		return ""
	}
	return fmt.Sprintf("; zeroes take the place of %s that no server can read, the first at offset %d", units.Bytes(r.LostBytes), r.Lost[0].Offset)
}

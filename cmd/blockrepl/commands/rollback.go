package commands

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func rollbackCommand() *cli.Command {
	return &cli.Command{
		Name:      "rollback",
		Usage:     "give a volume the content back that it had before",
		UsageText: "blockrepl rollback VOLUME --to NAME|TIME [--dry-run] [--yes] [--force] [--accept-loss] [--admin ADDR]",
		Description: `Writes back what VOLUME held at a snapshot; "blockrepl bookmark list VOLUME" names them. TIME
is such as -15m or 2026-01-31T15:04. Where the records of that time are not kept any more, it
means the newest snapshot before; --dry-run says which moment it is.

Unmount and detach first: the command is refused while clients are attached, also those that
only read. One whose connection broke has 15 seconds to come back. --force cuts them off for
good: requests of a file system that is still mounted there wait until that host is restarted.
It is refused, too, where the disk of a journal may lack space for what VOLUME holds now, which
is kept, to undo the rollback; with --force clients wait until there is space.
It reads the old contents first, and is refused if no server can read a block of them.
No client is let in until all is written. If the master dies meanwhile, the next one continues,
with the old contents of any server that has them.

The state before is kept as a snapshot, so that you can undo it, also while VOLUME is still on
its way; or go back to another snapshot instead.

On a terminal it asks for the volume's name; elsewhere it needs --yes.

EXAMPLES:
   blockrepl rollback vol0 --to before-upgrade --dry-run
   blockrepl rollback vol0 --to before-upgrade

EXIT STATUS:
   0 done   1 an error, the rollback has stalled, or the outcome is unknown   2 wrong usage
   3 refused, and nothing was changed   6 the server does not answer`,
		Flags: withTimeout(adminFlags(
			&cli.StringFlag{Name: "to", Usage: "go back to the snapshot `NAME`, or to a time"},
			&cli.BoolFlag{Name: "dry-run", Aliases: []string{"n"}, Usage: "change nothing, say what would change"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask"},
			&cli.BoolFlag{Name: "force", Usage: "cut off clients that are attached, and wait for space where a disk lacks it"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "write zeroes in place of old blocks that no server can read"},
		), 24*time.Hour),
		Action: rollback,
	}
}

func rollback(c *cli.Context) error {
	if err := term.CheckArgs(c, 1, 1, "VOLUME"); err != nil {
		return err
	}
	volume := c.Args().First()
	to, err := localMoment(c.String("to"))
	if err != nil {
		return err
	}
	q := client.RollbackRequest{To: to, DryRun: true, Force: c.Bool("force"), AcceptLoss: c.Bool("accept-loss")}
	if q.To == "" {
		return term.Usagef("rollback: needs --to; `blockrepl bookmark list %s` names the snapshots", volume)
	}
	a, err := newAdmin(c)
	if err != nil {
		return err
	}
	var r client.RollbackReport
	if c.Bool("dry-run") {
		return command(c, a.Rollback, volume, q, &r, func(w io.Writer) { fmt.Fprintln(w, wouldChange(&r)) })
	}
	if !c.Bool("yes") {
		ask := func(r *client.RollbackReport) error {
			fmt.Fprintln(c.App.ErrWriter, wouldChange(r))
			return confirm(c, volume, "rollback", "nothing was changed")
		}
		if err := confirmRollback(c.Context, a, volume, &q, ask); err != nil {
			return err
		}
	}
	q.DryRun = false
	stop := showProgress(c, a, volume)
	defer stop()
	err = command(c, a.Rollback, volume, q, &r, func(w io.Writer) {
		stop()
		if !r.Done {
			return
		}
		text := fmt.Sprintf("%s holds what it held at %s", volume, client.FormatTime(r.To.Time))
		text += lostText(&r)
		if r.Undo != "" {
			text += fmt.Sprintf("; to undo it: blockrepl rollback %s --to %s", volume, r.Undo)
		}
		fmt.Fprintln(w, text)
	})
	if err == nil && !r.Done {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("the rollback of %s to %s has begun but not finished, and no client is let in meanwhile", volume, r.To.Name),
			Next: fmt.Sprintf("`blockrepl status %s` says why, and names the way out", volume)}
	}
	return err
}

// confirmRollback shows the plan of the dry run q, and binds a and q to its volume and its moment. While the
// operator reads, the names of both may pass on, and a time such as -15m moves.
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
		return nil // it gives up a stalled rollback, and reads no old content
	}
	q.To = shown.To.Name
	now, err := a.Rollback(ctx, volume, *q)
	if err == nil && now.To.Seq != shown.To.Seq {
		err = &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("rollback: %s no longer means the moment that was shown; nothing was changed", q.To), Next: "type the command again"}
	}
	return err
}

func wouldChange(r *client.RollbackReport) string {
	name := r.To.Name
	if !client.ValidBookmark(name) {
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

// confirm asks the user to type the volume's name. It fails without a terminal.
func confirm(c *cli.Context, volume, what, unchanged string) error {
	if !term.IsTerminal(os.Stdin) {
		return term.Usagef("%s: nobody can be asked here; add --yes", what)
	}
	q := term.NewPrompt(os.Stdin, c.App.ErrWriter)
	answer := q.Ask("Type the name of the volume to continue:", func(string) error { return nil })
	if q.Err == nil && answer != volume {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s: %q is not %q; %s", what, answer, volume, unchanged)}
	}
	return q.Err
}

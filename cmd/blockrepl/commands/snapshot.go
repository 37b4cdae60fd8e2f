package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func snapshotCommand() *cli.Command {
	return &cli.Command{
		Name:      "snapshot",
		Usage:     "remove a snapshot, unless it is held",
		UsageText: "blockrepl snapshot remove VOLUME@NAME [options]",
		Description: `A snapshot is a snapshot. To take, list, hold or release one, use "blockrepl bookmark".

EXAMPLES:
   blockrepl snapshot remove vol0@monday
` + volumeExits,
		Subcommands: []*cli.Command{snapshotRemoveCommand()},
		Action: func(*cli.Context) error {
			return term.Usagef("snapshot: wants remove; to take, list, hold or release one, see `blockrepl bookmark --help`")
		},
	}
}

func snapshotRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "remove a snapshot, unless it is held",
		UsageText: "blockrepl snapshot remove VOLUME@NAME [--dry-run] [--admin ADDR]",
		Description: `Removes the snapshot NAME from all servers of VOLUME. A held one is refused; release it first
with "blockrepl bookmark release VOLUME NAME".

EXAMPLES:
   blockrepl snapshot remove vol0@monday
` + volumeExits,
		Flags:  adminFlags(dryRunFlag()),
		Action: snapshotRemove,
	}
}

func snapshotRemove(c *cli.Context) error {
	if err := term.CheckArgs(c, 1, 1, "VOLUME@NAME"); err != nil {
		return err
	}
	volume, name, _ := strings.Cut(c.Args().First(), "@")
	if volume == "" || name == "" {
		return term.Usagef("snapshot remove: %q: want VOLUME@NAME", c.Args().First())
	}
	a, err := newAdmin(c)
	if err != nil {
		return err
	}
	q := client.BookmarkRequest{Name: name, Remove: true, UnlessHeld: true, DryRun: c.Bool("dry-run")}
	var r client.BookmarkReport
	return command(c, removeUnlessHeld(a), volume, q, &r, func(w io.Writer) {
		fmt.Fprintf(w, "snapshot %s of %s %s removed\n", name, volume, map[bool]string{true: "would be", false: "is"}[q.DryRun])
	})
}

// removeUnlessHeld returns a.Snapshot with a fallback for servers of 0.3.0, which reject UnlessHeld: a dry run shows
// whether the snapshot is held.
func removeUnlessHeld(a *client.Client) func(context.Context, string, client.BookmarkRequest) (client.BookmarkReport, error) {
	return func(ctx context.Context, volume string, q client.BookmarkRequest) (client.BookmarkReport, error) {
		r, err := a.Bookmark(ctx, volume, q)
		if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != client.CodeBadRequest {
			return r, err
		}
		r, err = a.Bookmark(ctx, volume, client.BookmarkRequest{Name: q.Name, Remove: true, DryRun: true})
		if err != nil {
			return r, err
		}
		if r.Bookmark.Held {
			return r, &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("snapshot %s of %s is held", q.Name, volume),
				Next: fmt.Sprintf("if nobody needs it, release it first: blockrepl bookmark release %s %s", volume, q.Name)}
		}
		q.UnlessHeld = false
		return a.Bookmark(ctx, volume, q)
	}
}

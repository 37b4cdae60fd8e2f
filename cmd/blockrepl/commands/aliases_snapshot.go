package commands

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// This file has the commands of release 0.3.0 that take a volume and a snapshot (then called a bookmark) as two
// arguments. The list in aliases.go refers to them.

// oldSpelling builds a command as release 0.3.0 spelled it. Its help points to now, the command's current spelling.
func oldSpelling(name, synopsis, now string, flags []cli.Flag, action cli.ActionFunc) *cli.Command {
	return &cli.Command{
		Name:        name,
		Usage:       "the earlier spelling of " + now,
		UsageText:   "blockrepl " + name + " " + synopsis,
		Description: "It keeps working. See \"blockrepl " + now + " --help\".\n" + volumeExits,
		Flags:       flags,
		Action:      action,
	}
}

func releasedDiff() *cli.Command {
	args := arguments{2, 3, "VOLUME and one or two snapshots"}
	return oldSpelling("diff", "VOLUME NAME [NAME] [options]", "snapshot diff", adminFlags(), adminAction(args, func(c *cli.Context, a *client.Client) error {
		return diff(c, a, c.Args().First(), c.Args().Get(1), c.Args().Get(2))
	}))
}

func releasedRollback() *cli.Command {
	flags := append(snapshotRollbackCommand().Flags, &cli.StringFlag{Name: "to", Usage: "go back to the snapshot `NAME`, or to a time"})
	return oldSpelling("rollback", "VOLUME --to NAME|TIME [options]", "snapshot rollback", flags, adminAction(oneVolume, func(c *cli.Context, a *client.Client) error {
		volume := c.Args().First()
		switch {
		case c.String("to") != "":
			return rollback(c, a, volume, c.String("to"))
		case strings.Contains(volume, "@"):
			return term.Usagef("snapshot rollback: needs --to, or type: blockrepl snapshot rollback %s", volume)
		}
		return term.Usagef("snapshot rollback: needs --to; `blockrepl snapshot list %s` names the snapshots", volume)
	}))
}

func releasedBookmark() *cli.Command {
	flags := adminFlags(
		&cli.StringFlag{Name: "keep", Usage: "remove it after `TIME`, such as 12h or 7d"},
		&cli.BoolFlag{Name: "hold", Usage: "keep it until it is released"},
		&cli.BoolFlag{Name: "all", Usage: "list automatic ones, too"},
		yesFlag(), dryRunFlag(),
	)
	return oldSpelling("bookmark", "[remove|hold|release] VOLUME… NAME [options] | list VOLUME [--all]", "snapshot", flags, adminAction(anyArguments, bookmark))
}

// bookmark runs the snapshot command of release 0.3.0. That command has no verb for taking a snapshot, so its first
// argument may be a verb, such as "list", or the name of a volume.
func bookmark(c *cli.Context, a *client.Client) error {
	args := c.Args().Slice()
	switch verb := c.Args().First(); {
	case verb == "list":
		if err := cmdline.CheckArgs(c, 2, 2, "VOLUME"); err != nil {
			return err
		}
		err := listSnapshots(c, a, args[1])
		if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != client.CodeNotFound || !isVolume(c, a, verb) {
			return err
		}
	case verb == "remove" && (len(args) != 2 || !isVolume(c, a, verb)):
		return removeBookmark(c, a)
	case (verb == "hold" || verb == "release") && (!isVolume(c, a, verb) || len(args) == 3 && hasSnapshot(c, a, args[1], args[2])):
		if err := cmdline.CheckArgs(c, 3, 3, "VOLUME and NAME"); err != nil {
			return err
		}
		return changeSnapshot(c, a, args[1:2], client.BookmarkRequest{Name: args[2], Existing: true, Hold: verb == "hold"})
	}
	if err := cmdline.CheckArgs(c, 2, math.MaxInt, "VOLUME and NAME"); err != nil {
		return err
	}
	return createSnapshot(c, a, args[:len(args)-1], args[len(args)-1], c.String("keep"))
}

// isVolume reports whether a word of the command line is the name of a volume.
func isVolume(c *cli.Context, a *client.Client, word string) bool {
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	return slices.Contains(volumeNames(ctx, a), word)
}

// hasSnapshot reports whether the volume has a snapshot with that name. If so, a command line that names the snapshot
// cannot be meant to create it.
func hasSnapshot(c *cli.Context, a *client.Client, volume, name string) bool {
	list, _ := askOnce(c, a.Bookmarks, volume)
	return slices.ContainsFunc(list.Bookmarks, func(b client.Bookmark) bool { return b.Name == name })
}

// removeBookmark removes a snapshot (bookmark) as release 0.3.0 did, even if the snapshot is held. On a terminal it
// asks before it removes a held one.
func removeBookmark(c *cli.Context, a *client.Client) error {
	if err := cmdline.CheckArgs(c, 3, math.MaxInt, "VOLUME and NAME"); err != nil {
		return err
	}
	volumes := c.Args().Slice()[1 : c.NArg()-1]
	name := c.Args().Get(c.NArg() - 1)
	if term.IsTerminal(c.App.Reader) && !c.Bool("yes") && !c.Bool("dry-run") {
		ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
		defer cancel()
		held, err := heldOf(ctx, a, volumes, name)
		if err == nil && len(held) > 0 {
			err = confirm(c, fmt.Sprintf("Bookmark %s of %s is held. Type its name to remove it:", name, strings.Join(held, " ")), name)
		}
		if err != nil {
			return err
		}
	}
	return changeSnapshot(c, a, volumes, client.BookmarkRequest{Name: name, Remove: true})
}

package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func bookmarkCommand() *cli.Command {
	return &cli.Command{
		Name:      "bookmark",
		Usage:     "name the present state of a volume, to look back at it",
		UsageText: "blockrepl bookmark [remove|hold|release] VOLUME… NAME [options] | list VOLUME [--all]",
		Description: `Names what VOLUME holds now. Clients continue writing; every server that holds a copy takes the
snapshot at the same moment. From then on the servers keep what is overwritten.

Several volumes, such as a database and its log, get the snapshot at one instant, or none does.
Their writes wait for that, usually for milliseconds and at most for a second at a time.

To look at the volume as it was while it stays in use, on a client:
   blockrepl attach DEVICE VOLUME SERVER… --at NAME --writable
   mount DEVICE /mnt

"blockrepl set VOLUME history=24h" has the servers take snapshots by themselves. The list has
one line of these for each server; --all names them. For named snapshots by the clock, use
"blockrepl set VOLUME bookmarks=hourly:24,daily:7".

Old contents take space beside the journal. A snapshot goes when its --keep is over, such as
12h or 7d. A server whose disk fills up drops history first, and named snapshots last. A held
one stays until it is released, also past its --keep; a server counts as full instead. On a
terminal, "remove" asks before it removes a held one. Snapshots of Kubernetes and Proxmox
are held.

EXAMPLES:
   blockrepl bookmark vol0 before-upgrade
   blockrepl bookmark vol0 monday --keep 7d
   blockrepl bookmark vol0 year-end --hold
   blockrepl bookmark hold vol0 monday
   blockrepl bookmark db-data db-log nightly
   blockrepl bookmark list vol0
   blockrepl bookmark remove vol0 before-upgrade

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused, the message says why
   6 the server does not answer`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "keep", Usage: "remove it after `TIME`, such as 12h or 7d; without it, it stays until it is removed"},
			&cli.BoolFlag{Name: "hold", Usage: "keep it until it is released"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "remove a held one without asking"},
			dryRunFlag(),
			&cli.BoolFlag{Name: "all", Usage: "list automatic ones, too"},
		),
		Action: func(c *cli.Context) error {
			a, err := newAdmin(c)
			if err != nil {
				return err
			}
			switch c.Args().First() {
			case "list":
				return snapshotList(c, a)
			case "hold", "release":
				if isVolume(c.Context, a, c.Args().First()) {
					break
				}
				if err := term.CheckArgs(c, 3, 3, "VOLUME and NAME"); err != nil {
					return err
				}
				return changeSnapshot(c, a, c.Args().Slice()[1:2], client.BookmarkRequest{Name: c.Args().Get(2), Existing: true, Hold: c.Args().First() == "hold"})
			case "remove":
				if c.NArg() == 2 && isVolume(c.Context, a, "remove") {
					break
				}
				if err := term.CheckArgs(c, 3, math.MaxInt, "VOLUME and NAME"); err != nil {
					return err
				}
				volumes, name := splitLast(c.Args().Tail())
				if term.IsTerminal(os.Stdin) && !c.Bool("yes") && !c.Bool("dry-run") {
					if err := confirmHeld(c, a, volumes, name, os.Stdin); err != nil {
						return err
					}
				}
				return changeSnapshot(c, a, volumes, client.BookmarkRequest{Name: name, Remove: true})
			}
			return takeSnapshot(c, a)
		},
	}
}

// confirmHeld asks for the snapshot's name if one of the volumes holds it.
func confirmHeld(c *cli.Context, a *client.Client, volumes []string, name string, answers io.Reader) error {
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	var holders []string
	for _, volume := range volumes {
		list, err := a.Bookmarks(ctx, volume)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(list.Bookmarks, func(b client.Bookmark) bool { return b.Name == name && b.Held }) {
			holders = append(holders, volume)
		}
	}
	if len(holders) == 0 {
		return nil
	}
	q := term.NewPrompt(answers, c.App.ErrWriter)
	answer := q.Ask(fmt.Sprintf("Snapshot %s of %s is held. Type its name to remove it:", name, strings.Join(holders, " ")), func(string) error { return nil })
	if q.Err == nil && answer != name {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("snapshot remove: %q is not %q; nothing was removed", answer, name)}
	}
	return q.Err
}

func takeSnapshot(c *cli.Context, a *client.Client) error {
	if err := term.CheckArgs(c, 2, math.MaxInt, "VOLUME and NAME"); err != nil {
		return err
	}
	volumes, name := splitLast(c.Args().Slice())
	if err := checkWord(name); err != nil {
		return term.Usagef("snapshot: %w. To list those of a volume: blockrepl bookmark list %s", err, volumes[0])
	}
	keep, err := config.ParseDays(c.String("keep"))
	if err != nil {
		return err
	}
	return changeSnapshot(c, a, volumes, client.BookmarkRequest{Name: name, KeepSeconds: int64(keep.Seconds()), Hold: c.Bool("hold")})
}

func splitLast(words []string) (rest []string, last string) {
	return words[:len(words)-1], words[len(words)-1]
}

func changeSnapshot(c *cli.Context, a *client.Client, volumes []string, q client.BookmarkRequest) error {
	q.DryRun = c.Bool("dry-run")
	if len(volumes) > 1 {
		return changeGroup(c, a, client.GroupBookmarkRequest{Volumes: volumes, Name: q.Name, KeepSeconds: q.KeepSeconds, Remove: q.Remove, Hold: q.Hold, DryRun: q.DryRun})
	}
	volume := volumes[0]
	var r client.BookmarkReport
	return command(c, a.Bookmark, volume, q, &r, func(w io.Writer) {
		switch {
		case q.Existing:
			verb := map[bool]string{true: "would be", false: "is"}[q.DryRun]
			fmt.Fprintf(w, "snapshot %s of %s %s %s\n", q.Name, volume, verb, map[bool]string{true: "held", false: "released"}[q.Hold])
			if !q.Hold && r.Bookmark.LeftSeconds == 1 {
				fmt.Fprintln(w, "its --keep time is over, so it goes with its release")
			}
		case q.DryRun && q.Remove:
			fmt.Fprintf(w, "snapshot %s of %s would be removed\n", q.Name, volume)
		case q.DryRun:
			fmt.Fprintf(w, "snapshot %s of %s would be taken on %s\n", q.Name, volume, strings.Join(r.Bookmark.Servers, " "))
		case q.Remove:
			fmt.Fprintf(w, "snapshot %s of %s is removed\n", q.Name, volume)
		default:
			fmt.Fprintf(w, "snapshot %s of %s is taken; to look at it, on a client: %s --at %s --writable\n", q.Name, volume, attachHere(c, volume), q.Name)
		}
		if q.Hold {
			printIgnoredHold(w, r)
		}
	})
}

func changeGroup(c *cli.Context, a *client.Client, q client.GroupBookmarkRequest) error {
	ask := func(ctx context.Context, _ string, q client.GroupBookmarkRequest) (client.GroupBookmarkReport, error) {
		return a.GroupBookmark(ctx, q)
	}
	var r client.GroupBookmarkReport
	return command(c, ask, "", q, &r, func(w io.Writer) {
		var volumes []string
		for _, b := range r.Bookmarks {
			volumes = append(volumes, b.Volume)
		}
		outcome := fmt.Sprintf("is taken at one instant; writes were held for %.1f ms", 1000*r.HeldSeconds)
		switch {
		case q.DryRun && q.Remove:
			outcome = "would be removed"
		case q.DryRun:
			outcome = "would be taken at one instant"
		case q.Remove:
			outcome = "is removed"
		}
		fmt.Fprintf(w, "snapshot %s of %s %s\n", q.Name, strings.Join(volumes, " "), outcome)
		if q.Hold {
			printIgnoredHold(w, r.Bookmarks...)
		}
	})
}

// printIgnoredHold names the servers that may drop held snapshots.
func printIgnoredHold(w io.Writer, reports ...client.BookmarkReport) {
	var old []string
	for _, r := range reports {
		old = append(old, r.Bookmark.HoldIgnoredBy...)
	}
	slices.Sort(old)
	if len(old) > 0 {
		fmt.Fprintf(w, "servers of 0.2.0 ignore the hold, and may drop the snapshot to free space; upgrade %s\n", strings.Join(slices.Compact(old), " "))
	}
}

func snapshotList(c *cli.Context, a *client.Client) error {
	if err := term.CheckArgs(c, 2, 2, "VOLUME"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	list, err := a.Bookmarks(ctx, c.Args().Get(1))
	if no, ok := errors.AsType[*client.CommandError](err); ok && no.Code == client.CodeNotFound && isVolume(ctx, a, "list") {
		return takeSnapshot(c, a)
	}
	if err != nil {
		return err
	}
	if c.Bool("json") {
		return term.PrintJSON(c.App.Writer, list)
	}
	if !c.Bool("all") {
		list.Bookmarks = slices.DeleteFunc(list.Bookmarks, func(b client.Bookmark) bool { return b.Automatic })
	}
	printSnapshots(c.App.Writer, &list)
	printHistory(c.App.Writer, &list)
	for _, server := range slices.Sorted(maps.Keys(list.Silent)) {
		fmt.Fprintf(c.App.ErrWriter, "blockrepl: snapshots of server %s are missing: %s\n", server, list.Silent[server])
	}
	if list.Stale {
		fmt.Fprintf(c.App.ErrWriter, "blockrepl: the list may be out of date, since this server reaches no master that serves %s\n", list.Volume)
	}
	return nil
}

func printSnapshots(w io.Writer, list *client.BookmarkList) {
	if len(list.Bookmarks)+len(list.History) == 0 && !list.Stale {
		fmt.Fprintf(w, "no snapshots; to take one: blockrepl bookmark %s NAME\n", list.Volume)
	}
	t := term.NewTable(w)
	for _, b := range list.Bookmarks {
		kept := "until it is removed"
		if b.LeftSeconds > 0 {
			kept = "for " + term.Retention(b.LeftSeconds)
		}
		if b.Held && b.LeftSeconds == 1 {
			kept = "until it is released"
		}
		if b.Held {
			kept += ", held"
		}
		if len(b.HoldIgnoredBy) > 0 {
			kept += " except on " + strings.Join(b.HoldIgnoredBy, " ")
		}
		t.Row(b.Name, client.FormatTime(b.Time), "number "+strconv.FormatUint(b.Seq, 10), units.Bytes(b.SizeBytes), "takes "+units.Bytes(b.UsedBytes), "kept "+kept, holdersText(&b))
	}
	t.Flush()
}

func holdersText(b *client.Bookmark) string {
	switch {
	case b.Lost:
		return "LOST: no copy has its content"
	case len(b.Servers) == 0:
		return "no server that answers has it"
	}
	return "on " + strings.Join(b.Servers, " ")
}

// localMoment resolves a time of day in this host's time zone, which may differ from the server's. It refuses
// a time that has two meanings here or none, and leaves all other texts to the server.
func localMoment(at string) (string, error) {
	switch t, err := client.ParseTime(at, time.Local); {
	case err == nil:
		return t.UTC().Format(time.RFC3339Nano), nil
	case errors.Is(err, client.ErrUnclearTime):
		return "", term.Usagef("%w", err)
	}
	return at, nil
}

// historyText describes how far back a server's history reaches.
func historyText(h *client.HistoryStatus) string {
	stamp := client.FormatTime
	switch {
	case h.Since.IsZero():
		return fmt.Sprintf("none yet of %v, or its disk has no space", config.PeriodOf(h.WantedSeconds))
	case h.ExactSince.IsZero():
		return "back to automatic snapshots since " + stamp(h.Since)
	case h.ExactSince.Equal(h.Since):
		return "back to any moment since " + stamp(h.Since)
	}
	return fmt.Sprintf("back to any moment since %s, to automatic snapshots since %s", stamp(h.ExactSince), stamp(h.Since))
}

// printHistory prints one line for each group of servers with the same history.
func printHistory(w io.Writer, list *client.BookmarkList) {
	on := map[string][]string{}
	for _, server := range slices.Sorted(maps.Keys(list.History)) {
		h := list.History[server]
		text := historyText(&h)
		on[text] = append(on[text], server)
	}
	for _, text := range slices.SortedFunc(maps.Keys(on), func(a, b string) int { return slices.Compare(on[a], on[b]) }) {
		fmt.Fprintf(w, "history on %s: %s\n", strings.Join(on[text], " "), text)
	}
}

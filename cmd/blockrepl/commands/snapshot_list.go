package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

func init() { register("snapshot", 20, snapshotListCommand) }

func snapshotListCommand() *cli.Command {
	return &cli.Command{
		Name:      "list",
		Usage:     "list the snapshots of a volume, or of all",
		UsageText: "blockrepl snapshot list [VOLUME] [--all] [options]",
		Description: `Prints a line for each named snapshot: its time, the volume's size then, the space that it takes,
how long it stays, and the servers that have it.

With a VOLUME it also says how far back the history of each server reaches. --all names the
automatic snapshots of that history. Without a VOLUME, or with group:NAME, --json prints
an array.

EXAMPLES:
   blockrepl snapshot list
   blockrepl snapshot list group:vm1
   blockrepl snapshot list vol0 --json | jq -r '.bookmarks[].name'
` + volumeExits,
		Flags: adminFlags(&cli.BoolFlag{Name: "all", Usage: "list automatic ones, too"}),
		Action: adminAction(optionalVolume, func(c *cli.Context, a *client.Client) error {
			switch word := strings.TrimSuffix(c.Args().First(), "@"); {
			case c.NArg() == 0:
				return listAllSnapshots(c, a)
			case strings.HasPrefix(word, groupPrefix):
				volumes, err := volumesOf(c, a, word)
				if err != nil {
					return err
				}
				return listSnapshotsOf(c, a, volumes, nil)
			default:
				return listSnapshots(c, a, word)
			}
		}),
	}
}

func listSnapshots(c *cli.Context, a *client.Client, volume string) error {
	list, err := askOnce(c, a.Snapshots, volume)
	if err != nil {
		return err
	}
	w := c.App.Writer
	if c.Bool("json") {
		return cmp.Or(term.PrintJSON(w, list), list.CheckCurrent())
	}
	if printSnapshots(c, list) == 0 && len(list.History) == 0 && !list.Stale {
		fmt.Fprintf(w, "no snapshots; to take one: %v\n", finding.Run("snapshot create", list.Volume+"@NAME"))
	}
	printHistory(w, &list)
	warnIncomplete(c.App.ErrWriter, &list)
	return list.CheckCurrent()
}

// listAllSnapshots prints the snapshots of every volume.
func listAllSnapshots(c *cli.Context, a *client.Client) error {
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	all, err := a.Volumes(ctx)
	if err != nil {
		return err
	}
	var failed []error
	if all.Incomplete != "" {
		failed = append(failed, errors.New("the server cannot know all volumes: "+all.Incomplete))
	}
	var volumes []string
	for _, v := range all.Volumes {
		volumes = append(volumes, v.Name)
	}
	return listSnapshotsOf(c, a, volumes, failed)
}

// listSnapshotsOf prints the snapshots of several volumes. It continues past a volume that does not answer, and fails
// at the end with those errors and the ones in failed.
func listSnapshotsOf(c *cli.Context, a *client.Client, volumes []string, failed []error) error {
	lists := []client.VolumeSnapshots{}
	for _, volume := range volumes {
		list, err := askOnce(c, a.Snapshots, volume)
		if _, gone := errors.AsType[*client.NoAnswerError](err); gone {
			return err
		} else if err != nil {
			failed = append(failed, fmt.Errorf("the snapshots of %s are missing: %v", volume, err))
			continue
		}
		if err := list.CheckCurrent(); err != nil {
			failed = append(failed, err)
		}
		lists = append(lists, list)
	}
	if c.Bool("json") {
		return cmp.Or(term.PrintJSON(c.App.Writer, lists), errors.Join(failed...))
	}
	if printSnapshots(c, lists...) == 0 && len(failed) == 0 {
		fmt.Fprintln(c.App.Writer, "no snapshots; to take one: "+finding.Run("snapshot create", "VOLUME@NAME").Text)
	}
	for i := range lists {
		warnIncomplete(c.App.ErrWriter, &lists[i])
	}
	return errors.Join(failed...)
}

func warnIncomplete(w io.Writer, list *client.VolumeSnapshots) {
	for _, server := range slices.Sorted(maps.Keys(list.Silent)) {
		fmt.Fprintf(w, "blockrepl: snapshots of %s on server %s are missing: %s\n", list.Volume, server, list.Silent[server])
	}
}

// printSnapshots prints a table, and returns the number of its rows.
func printSnapshots(c *cli.Context, lists ...client.VolumeSnapshots) (rows int) {
	t := term.NewTable(c.App.Writer)
	for _, list := range lists {
		for _, b := range list.Snapshots {
			if b.Automatic && !c.Bool("all") {
				continue
			}
			t.Row(list.Volume+"@"+b.Name, client.FormatTime(b.Time), "number "+strconv.FormatUint(b.Seq, 10), units.Bytes(b.SizeBytes), "takes "+units.Bytes(b.UsedBytes), "kept "+lifetimeText(&b), holdersText(&b))
			rows++
		}
	}
	t.Flush()
	return rows
}

func lifetimeText(b *client.Snapshot) string {
	text := "until it is removed"
	if b.LeftSeconds > 0 {
		text = "for " + term.Retention(b.LeftSeconds)
	}
	if b.Schedule != "" && !b.Held {
		text = "until the schedule " + b.Schedule + " removes it"
	}
	if b.Held && b.LeftSeconds == 1 {
		text = "until it is released"
	}
	if b.Held {
		text += ", held"
	}
	return text
}

func holdersText(b *client.Snapshot) string {
	switch {
	case b.Lost:
		return "LOST: no copy has its content"
	case len(b.Servers) == 0:
		return "no server that answers has it"
	}
	return "on " + strings.Join(b.Servers, " ")
}

// localMoment converts a date and time to UTC by this host's time zone, which may differ from the server's. It rejects
// a local time that is ambiguous or does not exist, as when the clocks change. Any other text, such as a snapshot's
// name, is returned unchanged for the server to resolve.
func localMoment(at string) (string, error) {
	switch t, err := client.ParseTimeOn(at, time.Now()); {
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
		return fmt.Sprintf("none yet of the %v that are configured, or its disk has no space", units.Period(time.Duration(h.WantedSeconds)*time.Second))
	case h.ExactSince.IsZero():
		return "back to automatic snapshots since " + stamp(h.Since)
	case h.ExactSince.Equal(h.Since):
		return "back to any moment since " + stamp(h.Since)
	}
	return fmt.Sprintf("back to any moment since %s, to automatic snapshots since %s", stamp(h.ExactSince), stamp(h.Since))
}

// printHistory prints how far back a volume's history reaches, with one line for each group of servers that agree.
func printHistory(w io.Writer, list *client.VolumeSnapshots) {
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

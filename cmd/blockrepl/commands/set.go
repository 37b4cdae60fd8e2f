package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 40, setCommand) }

func setCommand() *cli.Command {
	return &cli.Command{
		Name:      "set",
		Usage:     "change options of a volume",
		UsageText: "blockrepl volume set VOLUME KEY=VALUE... [--dry-run] [--accept-loss] [--admin ADDR]",
		Description: `Asks the master of VOLUME to change its options, on all servers at once. The options in the
configuration count only when a volume is created. Most can be turned off with KEY=off.

` + settableHelp() + `
With copies=N the cluster chooses servers that get or lose a copy. Two copies get a witness, and
a witness is the first to get a third copy. New copies are filled after the command has ended.
The last copy of a named snapshot is never dropped, and copies=1 is confirmed like a loss.

Existing members follow tags and apart at the next "blockrepl server balance --move-copies".
Every server in sync must answer, and more than half of all. With on_degraded=majority a server
that does not answer is first taken out of the in-sync set.

A shorter history, or a schedule that keeps fewer snapshots, deletes the older ones. The command
then says what it deletes. On a terminal it asks for the volume's name; elsewhere it needs
--accept-loss.

EXAMPLES:
   blockrepl volume set vol0 on_degraded=majority
   blockrepl volume set vol0 keep=32GiB --admin 127.0.0.1:10821
   blockrepl volume set vol0 copies=3 --dry-run
   blockrepl volume set vol0 history=24h
   blockrepl volume set vol0 snapshots=hourly:24,daily:7,weekly:4
   blockrepl volume set vol0 iops=2000 bandwidth=100MiB
   blockrepl volume set vol0 heal_after=30m apart=zone

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused   6 the server does not answer`,
		Flags:  adminFlags(dryRunFlag(), yesFlag(), acceptLossFlag("history, snapshots or redundancy")),
		Action: adminAction(arguments{2, math.MaxInt, "VOLUME and KEY=VALUE"}, set),
	}
}

// settableHelp returns the help text on the options that `volume set` can change, in two columns.
func settableHelp() string {
	const column, width = 15, 97
	var b strings.Builder
	for _, o := range option.All {
		if option.Changeable(o) {
			lines := term.Wrap(o.Help, width-column)
			fmt.Fprintf(&b, "  %-*s%s\n", column-2, o.Name, strings.Join(lines, "\n"+strings.Repeat(" ", column)))
		}
	}
	return b.String()
}

func set(c *cli.Context, a *client.Client) error {
	in, err := parseSet(c.Args().Tail())
	if err != nil {
		return term.Usagef("volume set: %w", err)
	}
	warn(c.App.ErrWriter, in.Warnings...)
	var request client.VolumeResource
	option.Fill(&request, in.Values)
	return acceptingLoss(c, c.Args().First(), func(accept bool) error {
		patch := func(ctx context.Context, volume string, q client.VolumeResource) (client.SetReport, error) {
			v, err := a.PatchVolume(ctx, volume, q, client.ChangeFlags{DryRun: c.Bool("dry-run"), AcceptLoss: accept})
			return v.Options(), err
		}
		r, err := carryOut(c, patch, c.Args().First(), request, func(w io.Writer, r *client.SetReport) {
			text := notableOptions(r, option.Keep).With(in.Values).String()
			fmt.Fprintf(w, "%s%s %s\n", r.Volume, would(c, ":", " would have:"), text)
			term.PrintLines(w, r.Members)
			if r.Loss != "" {
				fmt.Fprintf(w, "%s: this %s %s\n", r.Volume, would(c, "deletes", "would delete"), r.Loss)
			}
		})
		if err == nil && (request.Tags != nil || request.Apart != nil || request.HealAfterSeconds != nil) {
			warnUnhealable(c, a, r)
		}
		return err
	})
}

// warnUnhealable warns if a volume's new options leave no server to heal it. They are not refused, because the
// operator may be about to tag the servers.
func warnUnhealable(c *cli.Context, a *client.Client, r *client.SetReport) {
	if r.Placement == nil || len(r.Placement.Tags) == 0 && r.Placement.Apart == "" {
		return
	}
	st, _ := askOnce(c, a.ClusterStatus, "") // ignore errors, because the options are set and `status` warns too
	v := st.ClusterVolume(r.Volume)
	if v == nil {
		return
	}
	w := c.App.Writer
	if c.Bool("json") {
		w = c.App.ErrWriter
	}
	v.Placement = r.Placement
	st.ClusterVolumes = []client.ClusterVolume{*v}
	term.PrintLines(w, unhealableTexts(capacity.Unhealable(&st)))
}

// parseSet reads KEY=VALUE words.
func parseSet(words []string) (in option.Input, err error) {
	for _, word := range option.JoinLists(words) {
		key, value, paired := strings.Cut(word, "=")
		switch o, keys := option.Find(key), option.Names(option.Changeable); {
		case !paired:
			err = fmt.Errorf("%q: use KEY=VALUE, such as on_degraded=majority, and put a value with spaces in quotes", word)
		case strings.EqualFold(key, "size"):
			err = errors.New(`the size is changed by "blockrepl volume resize"`)
		case o == nil:
			err = fmt.Errorf("unknown option %q%s; you can set: %s", key, term.DidYouMean(key, keys), strings.Join(keys, ", "))
		case !option.Changeable(o):
			err = o.CheckSettable()
		default:
			err = in.Add(key, value)
		}
		if err != nil {
			return in, err
		}
	}
	return in, nil
}

// notableOptions returns the options of a report that are worth printing: those named in always, and those that differ
// from their default and are not off. scrub_every is also listed when it is off, because only scrubbing is on by
// default.
func notableOptions(r *client.SetReport, always ...string) option.Values {
	all := option.OfReport(r)
	return all.Only(func(o *option.Option) bool {
		return slices.Contains(always, o.Name) || all[o.Name] != o.Default && (all[o.Name] != option.Off || o.Name == option.ScrubEvery)
	})
}
